package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
)

// MapsDir returns the directory of the pinned maps. dir is Config.Dir.
func MapsDir(dir string) string { return filepath.Join(dir, mapsDir) }

// queryInterval returns the time between two queries of an endpoint, in ns.
func (d *Datapath) queryInterval() int64 {
	if d.cfg.QueryRate == 0 {
		return 0
	}
	return int64(time.Second) / int64(d.cfg.QueryRate)
}

// pointNames are the flags of a point whose rules have domain names.
const pointNames = uint32(bpf.ProgramPointFlagPOINT_NAMES | bpf.ProgramPointFlagPOINT_CLUSTER_NAMES)

// WithNames returns the endpoints whose rules have domain names. dir is Config.Dir.
func WithNames(dir string) ([]netip.Addr, error) {
	return pinnedAddresses(dir, "policy_points", func(p bpf.ProgramPoint) bool {
		return p.Flags&pointNames != 0 && p.Flags&uint32(bpf.ProgramPointFlagPOINT_ONLY_DENIED) == 0
	})
}

// LacksPrivate returns true if the endpoint's groups list the name, but no rule for it has
// `private: true`. dir is Config.Dir.
func LacksPrivate(dir string, owner netip.Addr, text string) (bool, error) {
	maps, err := learned.Open(MapsDir(dir))
	if err != nil {
		return false, err
	}
	defer maps.Close()
	programs, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "host_programs"), nil)
	if err != nil {
		return false, fmt.Errorf("map host_programs: %w", err)
	}
	defer programs.Close()
	stub, err := listed.Stub(programs)
	if err != nil {
		return false, fmt.Errorf("load the program that asks the policy: %w", err)
	}
	defer stub.Close()
	reply, err := listed.Ask(stub, new(maps.Secret.Name(owner, text)), 0)
	return reply.InGroups && !reply.Private, err
}

// QueriesDropped returns the endpoints that have exceeded their rate of DNS queries lately.
func QueriesDropped(dir string, within time.Duration) ([]netip.Addr, error) {
	now, err := monotonic()
	if err != nil {
		return nil, err
	}
	return pinnedAddresses(dir, "query_paces", func(p bpf.ProgramQueryPace) bool {
		return p.LastDrop != 0 && time.Duration(now-p.LastDrop) < within
	})
}

func pinnedAddresses[V any](dir, name string, wanted func(V) bool) (list []netip.Addr, err error) {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), name), &ebpf.LoadPinOptions{ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", name, err)
	}
	defer m.Close()
	all, err := byAddress[V]{m: m}.All()
	for a, v := range all {
		if wanted(v) {
			list = append(list, a)
		}
	}
	return list, err
}

// SetServers tells the programs which DNS servers the resolver asks. dir is Config.Dir.
func SetServers(dir string, servers []netip.AddrPort) error {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "names_servers"), nil)
	if err != nil {
		return fmt.Errorf("map names_servers: %w", err)
	}
	defer m.Close()
	var key [16]byte
	var old [][16]byte
	all := m.Iterate()
	for all.Next(&key, new(uint8)) {
		old = append(old, key)
	}
	err = all.Err()
	for _, s := range servers {
		if !slices.Contains(old, s.Addr().As16()) {
			err = errors.Join(err, m.Put(s.Addr().As16(), uint8(1)))
		}
	}
	for _, key := range old {
		if !slices.ContainsFunc(servers, func(s netip.AddrPort) bool { return s.Addr().As16() == key }) {
			err = errors.Join(err, remove(m, key))
		}
	}
	return err
}
