package datapath

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
)

// helloPrograms are those of bpf/tls.c for one family.
type helloPrograms struct {
	Check *ebpf.Program `ebpf:"hello_check"`
	Flow  *ebpf.Program `ebpf:"hello_flow"`
	Reset *ebpf.Program `ebpf:"hello_reset"`

	RelayedToProxy *ebpf.Program `ebpf:"relayed_to_proxy"`
	BypassesRelay  *ebpf.Program `ebpf:"bypasses_relay"`
}

// hellos is the check of TLS server names. It is empty until a policy has a tls or http rule.
type hellos struct {
	wanted      bool // guarded by swapMu
	ready       atomic.Bool
	relayWanted atomic.Bool
	four, six   atomic.Pointer[helloPrograms]
}

func (h *hellos) of(f endpoint.Family) *atomic.Pointer[helloPrograms] {
	if f == endpoint.IPv6 {
		return &h.six
	}
	return &h.four
}

// EnableTLS loads the check of server names, unless it has done so.
func (d *Datapath) EnableTLS() error {
	if d.hellos.ready.Load() {
		return nil
	}
	d.swapMu.Lock()
	defer d.swapMu.Unlock()
	d.hellos.wanted = true
	err := d.loadHellosLocked()
	if err == nil && d.active {
		if err = d.placeHellosLocked(); err == nil {
			err = d.makeTable()
		}
	}
	if err == nil {
		err = d.objects.HellosOn.Set(uint32(1))
	}
	if err != nil {
		return fmt.Errorf("prepare rules with the protocol tls: %w", err)
	}
	d.hellos.ready.Store(true)
	return nil
}

func helloSpec(f endpoint.Family) (*ebpf.CollectionSpec, error) {
	spec, err := bpf.LoadHello()
	if err != nil {
		return nil, fmt.Errorf("read the objects: %w", err)
	}
	return spec, spec.Variables["ipv6"].Set(f == endpoint.IPv6)
}

// loadHellosLocked loads the programs for each family that is on and lacks them.
func (d *Datapath) loadHellosLocked() error {
	for _, f := range d.families() {
		if !d.hellos.wanted || d.hellos.of(f).Load() != nil {
			continue
		}
		spec, err := helloSpec(f)
		if err != nil {
			return err
		}
		err = errors.Join(
			spec.Variables["fast_path"].Set(d.cfg.FastPath),
			spec.Variables["has_proxy"].Set(len(d.cfg.Proxy) > 0),
			spec.Variables["proxy_markers"].Set(d.cfg.proxyMarkers()),
		)
		if err != nil {
			return err
		}
		all, err := d.pins.For(spec, f)
		if err != nil {
			return err
		}
		all[".data"] = d.variables[".data"] // tcp_idle, so that all programs agree when a connection expires
		p := new(helloPrograms)
		if err := loadPrograms(spec, p, &ebpf.CollectionOptions{MapReplacements: all}); err != nil {
			return err
		}
		d.hellos.of(f).Store(p)
	}
	return nil
}

// placeHellosLocked makes the links' programs jump to this process's check. Without one, it leaves
// that of the earlier process, whose programs may still run.
func (d *Datapath) placeHellosLocked() error {
	if err := d.loadHellosLocked(); err != nil {
		return err
	}
	for family, p := range []*helloPrograms{d.hellos.four.Load(), d.hellos.six.Load()} {
		if p == nil {
			continue
		}
		if err := d.objects.HelloPrograms.Put(helloPlace+uint32(family), p.Check); err != nil {
			return fmt.Errorf("map hello_programs: %w", err)
		}
	}
	return nil
}

func (p *helloPrograms) close() {
	if p != nil {
		for _, program := range byName(p) {
			program.Close()
		}
	}
}
