package datapath

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
)

// handshakesMap has the unfinished TLS handshakes that are within their endpoint's share.
const handshakesMap = "tls_handshakes"

// handshakes is the flag of the accounts for that map.
const handshakes = uint32(bpf.ProgramPayerFlagHANDSHAKES)

// handshakeTicks is how long a handshake outlives its connection, in units of 2^30 ns. A late
// SYN-ACK must still find its kept bytes.
const handshakeTicks = 30

// handshake is struct hello of bpf/tls_maps.h, as far as the daemon reads it.
type handshake struct {
	_    [32]byte
	Used uint32
	_    [948]byte
}

// openTLSMap returns nil if the node has never had a tls rule. Close the result.
func (p *PolicyMaps) openTLSMap(name string) (*ebpf.Map, error) {
	m, err := ebpf.LoadPinnedMap(filepath.Join(p.d.cfg.Dir, mapsDir, name), nil)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("open map %s: %w", name, err)
	}
	return m, nil
}

// collectHandshakes removes the handshakes whose connections are gone, and counts the others in used.
func (p *PolicyMaps) collectHandshakes(now uint64, alive func(flowKey, bpf.ProgramCt) bool, used map[bpf.ProgramPayer]int) error {
	m, err := p.openTLSMap(handshakesMap)
	if m == nil {
		return err
	}
	defer m.Close()
	isOld := func(h handshake) bool { return int32(uint32(now>>30)-h.Used) > handshakeTicks }
	const batch = 128 // of 1 kB each
	err = eachEntry(m, batch, func(id bpf.ProgramFlowId, h handshake) error {
		// Look again, because a new connection may have taken these ports since the batch was read.
		if isOld(h) && !p.hasFlow(id, alive) && m.Lookup(&id, &h) == nil && isOld(h) {
			return remove(m, &id)
		}
		used[bpf.ProgramPayer{Addr: id.Saddr, Way: handshakes}]++
		used[bpf.ProgramPayer{Way: handshakes}]++
		return nil
	})
	if err != nil {
		return fmt.Errorf("collect ended handshakes: %w", err)
	}
	return nil
}

func (p *PolicyMaps) hasFlow(id bpf.ProgramFlowId, alive func(flowKey, bpf.ProgramCt) bool) bool {
	for _, t := range p.d.flowTables() {
		if (t.family == endpoint.IPv4) != (id.Peer == bpf.ProgramAddress{}) {
			continue
		}
		for _, m := range []*ebpf.Map{t.conntrack, t.overflow} {
			k, v := flowKey{id, t}, bpf.ProgramCt{}
			if found, err := lookup(m, k.raw(), &v); err != nil || found && alive(k, v) {
				return true
			}
		}
	}
	return false
}
