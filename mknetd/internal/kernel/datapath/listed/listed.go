// Package listed asks the running eBPF programs whether an endpoint's rules list a domain
// name. It needs no mknetd. Its numbers mirror datapath/bpf/listed.h.
package listed

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/policy"
)

// Reply is what the rules of an endpoint say about a name.
type Reply struct {
	ID        uint64 // of the endpoint; 0: none has the address
	Filtered  bool   // its groups have names, so only those resolve
	InGroups  bool   // its SecurityGroups or its own policy list the name
	InCluster bool   // a ClusterNetworkPolicy lists it
	Private   bool   // a rule for the name opens private addresses
	TLS       bool   // a rule for the name has the protocol tls
	Tier      policy.Tier
	Rule      int // the first one that lists the name; -1: none
	Legend    uint32
	Sum       uint32 // equal for names that open the same ports, until the rules change
}

// Bits of the program's result.
const (
	valid     = uint32(bpf.ProgramListedFlagLISTED_VALID)
	filtered  = uint32(bpf.ProgramListedFlagLISTED_FILTERED)
	inGroups  = uint32(bpf.ProgramListedFlagLISTED_IN_GROUPS)
	inCluster = uint32(bpf.ProgramListedFlagLISTED_IN_CLUSTER)
	private   = uint32(bpf.ProgramListedFlagLISTED_PRIVATE)
	checked   = 1 << 7
)

// Stub loads a program for Ask. It jumps into the map host_programs, so it follows restarts
// and upgrades of mknetd. Close it.
func Stub(hostPrograms *ebpf.Map) (*ebpf.Program, error) {
	return ebpf.NewProgram(&ebpf.ProgramSpec{Name: "listed_stub", Type: ebpf.SocketFilter, License: "Dual BSD/GPL", Instructions: asm.Instructions{
		asm.LoadMapPtr(asm.R2, hostPrograms.FD()),
		asm.Mov.Imm(asm.R3, int32(bpf.ProgramSlotLISTED)),
		asm.FnTailCall.Call(),
		asm.Mov.Imm(asm.R0, 0),
		asm.Return(),
	}})
}

// ethernetBytes come before the question. The kernel removes them.
const ethernetBytes = 14

// Words of struct __sk_buff (include/uapi/linux/bpf.h): its cb, and room for it to grow.
const (
	idLow = 12 + iota
	idHigh
	legend
	rule
	sum
	skbWords = 128
)

// tries is for a point that mknetd replaces while the program reads it.
const tries = 8

// Ask asks for the endpoint with the address name.Owner. qtype is the type of the DNS query,
// or 0 if no guest has asked.
//
// A process must call it once before it gives up its privileges, because the eBPF library
// loads a program as a probe.
func Ask(stub *ebpf.Program, name *learned.Name, qtype uint16) (Reply, error) {
	order, question := binary.NativeEndian, make([]byte, ethernetBytes, 512)
	for _, hash := range name.Hash { // binary.Append would cost a tenth of a query's CPU
		question = order.AppendUint64(question, hash)
	}
	question = order.AppendUint32(order.AppendUint32(append(question, name.Owner[:]...), name.Length), name.Spare)
	question = order.AppendUint16(append(question, name.Text[:]...), qtype)
	skb := make([]uint32, skbWords)
	for range tries {
		result, err := stub.Run(&ebpf.RunOptions{Data: question, ContextOut: skb})
		if err != nil {
			return Reply{}, fmt.Errorf("run the eBPF program listed: %w", err)
		} else if result&valid != 0 {
			return replyOf(result, skb), nil
		}
	}
	return Reply{}, errors.New("the eBPF program listed or a policy table is missing")
}

func replyOf(result uint32, skb []uint32) Reply {
	r := Reply{
		ID: uint64(skb[idHigh])<<32 | uint64(skb[idLow]), Tier: policy.TierGroups, Rule: -1, Legend: skb[legend], Sum: skb[sum],
		Filtered: result&filtered != 0, InGroups: result&inGroups != 0, InCluster: result&inCluster != 0, Private: result&private != 0,
		TLS: result&checked != 0,
	}
	if r.InGroups || r.InCluster && !r.Filtered {
		r.Tier, r.Rule = policy.Tier(skb[rule]>>16), int(uint16(skb[rule]))
	}
	return r
}
