package datapath

import (
	"fmt"
	"net/netip"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// MaxNodeCaches is NODE_CACHES of bpf/listed.h.
const MaxNodeCaches = 4

// SetNodeCaches tells the programs the addresses at which the node itself answers as the cluster's
// DNS. Only the first MaxNodeCaches count. dir is Config.Dir.
func SetNodeCaches(dir string, caches []netip.Addr) error {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "names_caches"), nil)
	if err != nil {
		return fmt.Errorf("map names_caches: %w", err)
	}
	defer m.Close()
	var all [MaxNodeCaches]netip.Addr
	copy(all[:], caches)
	for i, a := range all {
		if err := m.Put(uint32(i), a.As16()); err != nil {
			return fmt.Errorf("map names_caches: %w", err)
		}
	}
	return nil
}
