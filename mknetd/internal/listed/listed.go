// Package listed asks the running eBPF programs whether an endpoint's rules list a domain
// name. It needs no mknetd. Its numbers mirror datapath/bpf/listed.h.
package listed

import (
	"errors"
	"fmt"
	"runtime"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/datapath/learned"
	"mknet/spec/policy"
)

// Reply is what the rules of an endpoint say about a name.
type Reply struct {
	ID        uint64 // of the endpoint; 0: none has the address
	Filtered  bool   // its groups have names, so only those resolve
	InGroups  bool   // its SecurityGroups or its own policy list the name
	InCluster bool   // a ClusterNetworkPolicy lists it
	Private   bool   // a rule for the name opens private addresses
	Tier      policy.Tier
	Rule      int // the first one that lists the name; -1: none
	Legend    uint32
	Sum       uint32 // equal for names that open the same ports, until the rules change
}

// slot is LISTED in datapath/bpf/trace.h.
const slot = 8

// Bits of the program's result.
const (
	valid = 1 << iota
	filtered
	inGroups
	inCluster
	private
)

// Stub loads a program for Ask. It jumps into the map host_programs, so it follows restarts
// and upgrades of mknetd. Close it.
func Stub(hostPrograms *ebpf.Map) (*ebpf.Program, error) {
	return ebpf.NewProgram(&ebpf.ProgramSpec{Name: "listed_stub", Type: ebpf.SocketFilter, License: "Dual BSD/GPL", Instructions: asm.Instructions{
		asm.LoadMapPtr(asm.R2, hostPrograms.FD()),
		asm.Mov.Imm(asm.R3, slot),
		asm.FnTailCall.Call(),
		asm.Mov.Imm(asm.R0, 0),
		asm.Return(),
	}})
}

// question is the packet for the program. The kernel removes the Ethernet header.
type question struct {
	_        [2]byte
	ethernet [14]byte
	name     learned.Name
	qtype    uint16
}

// skb has room for struct __sk_buff (include/uapi/linux/bpf.h) to grow.
type skb struct {
	_                                [12]uint32
	idLow, idHigh, legend, rule, sum uint32 // cb
	_                                [111]uint32
}

// testRun is the member "test" of union bpf_attr, on a 64-bit machine.
type testRun struct {
	program, result uint32
	dataBytes, _    uint32
	data            *byte
	_               uint64
	_               [3]uint32
	contextBytes    uint32
	_               uint64
	context         *skb
}

// tries is for a point that mknetd replaces while the program reads it.
const tries = 8

// Ask asks for the endpoint with the address name.Owner. qtype is the type of the DNS query,
// or 0 if no guest has asked.
//
// It needs no privileges. Program.Run would, because it first loads a program as a probe.
func Ask(stub *ebpf.Program, name *learned.Name, qtype uint16) (Reply, error) {
	in, out := question{name: *name, qtype: qtype}, skb{}
	defer runtime.KeepAlive(stub)
	for try := 0; try < tries; {
		run := testRun{
			program: uint32(stub.FD()),
			data:    &in.ethernet[0], dataBytes: uint32(unsafe.Sizeof(in) - unsafe.Offsetof(in.ethernet)),
			context: &out, contextBytes: uint32(unsafe.Sizeof(out)),
		}
		_, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_TEST_RUN, uintptr(unsafe.Pointer(&run)), unsafe.Sizeof(run))
		switch {
		case errno == unix.EINTR:
		case errno != 0:
			return Reply{}, fmt.Errorf("run the eBPF program listed: %w", errno)
		case run.result&valid != 0:
			return out.reply(run.result), nil
		default:
			try++
		}
	}
	return Reply{}, errors.New("the eBPF program listed or a policy table is missing")
}

func (s *skb) reply(result uint32) Reply {
	r := Reply{
		ID: uint64(s.idHigh)<<32 | uint64(s.idLow), Tier: policy.TierGroups, Rule: -1, Legend: s.legend, Sum: s.sum,
		Filtered: result&filtered != 0, InGroups: result&inGroups != 0, InCluster: result&inCluster != 0, Private: result&private != 0,
	}
	if r.InGroups || r.InCluster && !r.Filtered {
		r.Tier, r.Rule = policy.Tier(s.rule>>16), int(uint16(s.rule))
	}
	return r
}
