package datapath

import (
	"fmt"
	"sync/atomic"

	"github.com/cilium/ebpf"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// helloPrograms are those of bpf/tls.c for one family.
type helloPrograms struct {
	Sent     *ebpf.Program `ebpf:"hello_sent"`
	Received *ebpf.Program `ebpf:"hello_received"`
	AtHop    *ebpf.Program `ebpf:"hello_at_hop"`
	Flow     *ebpf.Program `ebpf:"hello_flow"`
	Reset    *ebpf.Program `ebpf:"hello_reset"`
}

// hellos is the check of TLS server names. It is empty until an endpoint has a tls rule.
type hellos struct {
	wanted    bool // guarded by swapMu
	ready     atomic.Bool
	four, six atomic.Pointer[helloPrograms]
}

func (h *hellos) of(f endpoint.Family) *atomic.Pointer[helloPrograms] {
	if f == endpoint.IPv6 {
		return &h.six
	}
	return &h.four
}

// checkHellos prepares the programs for a point with tls rules.
func (d *Datapath) checkHellos() error {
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
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		if !d.hellos.wanted || d.programsOf(f) == nil || d.hellos.of(f).Load() != nil {
			continue
		}
		spec, err := helloSpec(f)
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
		for slot, program := range []*ebpf.Program{p.Sent, p.Received, p.AtHop} { // enum hello_slot
			if err := d.objects.HelloPrograms.Put(uint32(2*slot+family), program); err != nil {
				return fmt.Errorf("map hello_programs: %w", err)
			}
		}
	}
	return nil
}

func (h *hellos) close() {
	for _, p := range []*helloPrograms{h.four.Load(), h.six.Load()} {
		if p != nil {
			p.close()
		}
	}
}

func (p *helloPrograms) close() {
	for _, program := range p.byName() {
		program.Close()
	}
}

func (p *helloPrograms) byName() map[string]*ebpf.Program {
	return map[string]*ebpf.Program{"hello_sent": p.Sent, "hello_received": p.Received, "hello_at_hop": p.AtHop, "hello_flow": p.Flow, "hello_reset": p.Reset}
}

// withHellos adds the rules that refuse a checked connection if the host may send its segments to
// another connection than the one that the link has checked.
func (d *Datapath) withHellos(t nft.Table) nft.Table {
	p := d.hellos.of(t.Family).Load()
	if p == nil {
		return t
	}
	const flagsAt, synFlag = 13, 2 // in a TCP header
	tcp, checked := nft.Protocol(unix.IPPROTO_TCP), judgedBy(p.Reset)[:1]
	state := func(bit uint32) rule {
		return nft.Bits(&expr.Ct{Key: expr.CtKeySTATE, Register: nft.Register}, bit, bit)
	}
	reply := rule{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: nft.Register}, nft.Equal([]byte{1})}
	// ECN sets two more flags in a SYN.
	noSYN := rule{
		&expr.Payload{DestRegister: nft.Register, Base: expr.PayloadBaseTransportHeader, Offset: flagsAt, Len: 1},
		&expr.Bitwise{SourceRegister: nft.Register, DestRegister: nft.Register, Len: 1, Mask: []byte{synFlag}, Xor: []byte{0}},
		nft.Equal([]byte{0}),
	}
	rules := []rule{
		join(nft.Not(fromWith(0)), accept),
		join(tcp, dnat, checked, reset),
		join(tcp, reply, checked, reset),
		// Without the SYN, NAT may choose the port of an older connection that is still open.
		join(tcp, state(expr.CtStateBitNEW), noSYN, checked, reset),
		join(tcp, state(expr.CtStateBitINVALID), judgedBy(p.Flow)[:1], refuse),
	}
	t.Chains = append(t.Chains,
		nft.Chain{Name: "tls-input", Hook: nft.Input, Priority: judgePriority + 1, Rules: rules},
		nft.Chain{Name: "tls-forward", Hook: nft.Forward, Priority: judgePriority + 1, Rules: rules},
		nft.Chain{Name: "tls-output", Hook: nft.Output, Priority: judgePriority + 1, Rules: []rule{join(tcp, checked, reset)}}, // IPVS
	)
	return t
}
