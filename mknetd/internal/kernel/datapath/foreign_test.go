package datapath

import (
	"errors"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// foreignProgram is another program's filter, which lets all packets pass.
func foreignProgram(t *testing.T) *ebpf.Program {
	t.Helper()
	p, _ := countingProgram(t)
	return p
}

// countingProgram returns a foreign program and the map with its packet counter.
func countingProgram(t *testing.T) (*ebpf.Program, *ebpf.Map) {
	t.Helper()
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "strange", Type: ebpf.SchedCLS, License: "MIT",
		Instructions: asm.Instructions{
			asm.StoreImm(asm.RFP, -4, 0, asm.Word),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -4),
			asm.LoadMapPtr(asm.R1, m.FD()),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "out"),
			asm.Mov.Imm(asm.R1, 1),
			asm.StoreXAdd(asm.R0, asm.R1, asm.DWord),
			asm.Mov.Imm(asm.R0, -1).WithSymbol("out"),
			asm.Return(),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p, m
}

// addForeignFilter attaches p as a filter of the hook's clsact qdisc.
func addForeignFilter(t *testing.T, d *Datapath, name string, h hook, priority uint16, handle uint32, p *ebpf.Program) {
	t.Helper()
	err := d.links.FilterAdd(&netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: int(indexOf(t, d, name)), Parent: parents[h], Handle: handle, Priority: priority, Protocol: unix.ETH_P_ALL,
		},
		Fd: p.FD(), Name: "strange", DirectAction: true,
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Ensure and repair keep foreign filters, and these see all packets to the host stack.
func TestForeignFiltersStay(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	netlab.Uplink(t, 1500)
	a := startPod(t, d, 10, 1500)
	filter, seenByFilter := countingProgram(t)
	for _, h := range hooks {
		addForeignFilter(t, d, a.HostLink, h, 10, 1, filter)
	}
	again(t, d)
	a.heal(t)
	netlab.Run(t, "ping", "-n", "-c3", "-i0.02", "-W5", a.Address.String())
	if n := seen(t, seenByFilter); n < 6 {
		t.Errorf("the foreign filters saw %d packets, want at least 6", n)
	}
}

func seen(t *testing.T, m *ebpf.Map) uint64 {
	t.Helper()
	var n uint64
	if err := m.Lookup(uint32(0), &n); err != nil {
		t.Fatal(err)
	}
	return n
}

// A foreign filter with our priority that runs before ours is a fault. Ensure reports
// it, but cannot repair it. An older foreign filter runs after ours.
func TestForeignFilterInOurPlace(t *testing.T) {
	d := open(t, Config{})
	ep := pod("10.9.0.10", 1500)
	addLink(t, ep)
	netlab.Run(t, "tc", "qdisc", "add", "dev", ep.HostLink, "clsact")
	addForeignFilter(t, d, ep.HostLink, ingress, FilterPriority, 1, foreignProgram(t))
	if err := d.Ensure(ep); err != nil {
		t.Fatal(err)
	}
	if f, err := d.Check(ep); err != nil || len(f) > 0 {
		t.Errorf("check: %v, %v, want no fault", f, err)
	}
	addForeignFilter(t, d, ep.HostLink, ingress, FilterPriority, 2, foreignProgram(t))
	f, err := d.Check(ep)
	if err != nil || len(f) != 1 || !strings.Contains(f[0].Problem, "shadowed") {
		t.Errorf("check: %v, %v, want a fault", f, err)
	}
	err = d.Ensure(ep)
	if !errors.Is(err, ErrShadowed) || !strings.Contains(err.Error(), "bpf filter with priority 1, handle 0x2") {
		t.Errorf("ensure: %v, want %v", err, ErrShadowed)
	}
}

var parents = map[hook]uint32{ingress: netlink.HANDLE_MIN_INGRESS, egress: netlink.HANDLE_MIN_EGRESS}
