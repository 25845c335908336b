// Package listed asks the running eBPF programs whether an endpoint's rules list a domain
// name. It needs no mknetd. Its numbers mirror datapath/bpf/listed.h.
package listed

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/spec/policy"
)

// Reply is what the rules of an endpoint say about a name.
type Reply struct {
	ID        uint64 // of the endpoint; 0: none has the address
	DualStack bool   // it has an IPv6 address
	Filtered  bool   // its NetworkACL or its groups have names, or the groups audit
	InGroups  bool   // Filtered, and both let the name resolve
	InCluster bool   // a ClusterNetworkPolicy lists it
	Private   bool   // a rule for the name opens private addresses
	TLS       bool   // a rule for the name has the protocol tls or http
	Tier      policy.Tier
	Rule      int // the first one that lists the name; -1: none
	Legend    uint32
	Sum       uint32 // equal for names that open the same ports, until the rules change

	Audited bool // InGroups only because of egressDefault: audit
	Denied  bool // by a denial of the list, or by the NetworkACL's first rule for the name
	ByACL   bool // the NetworkACL refuses the name, by a rule or by default
	ACLRule int  // the place of that first rule: -1 for a denial, and above all places if there is none

	PodList  bool // a tenant's allow list stands in the place of groups
	NoDNSPod bool // PodList, and other policies deny the cluster's DNS pods

	NoDNS    bool // the endpoint uses the company's proxy, and a tier without names closes its DNS servers
	Recorded bool // see Admit

	// The resolver's own answers. If one is valid, the name opens no other address.
	Address, Address6 netip.Addr
}

// HasAddress reports whether the resolver answers for the name itself.
func (r Reply) HasAddress() bool { return r.Address.IsValid() || r.Address6.IsValid() }

// Overrules reports whether a CNAME's target is denied by an earlier rule than the one that allows
// the name which has led to it.
func (r Reply) Overrules(origin Reply) bool { return r.Denied && r.ACLRule < origin.ACLRule }

// The byte between the types of a question.
const (
	askRules   = byte(bpf.ProgramListedAskASK_RULES)
	askAddress = byte(bpf.ProgramListedAskASK_ADDRESS)
)

// Bits of the program's result.
const (
	valid     = uint32(bpf.ProgramListedFlagLISTED_VALID)
	dualStack = uint32(bpf.ProgramListedFlagLISTED_DUAL_STACK)
	filtered  = uint32(bpf.ProgramListedFlagLISTED_FILTERED)
	inGroups  = uint32(bpf.ProgramListedFlagLISTED_IN_GROUPS)
	inCluster = uint32(bpf.ProgramListedFlagLISTED_IN_CLUSTER)
	private   = uint32(bpf.ProgramListedFlagLISTED_PRIVATE)
	checked   = uint32(bpf.ProgramListedFlagLISTED_TLS)
	denied    = uint32(bpf.ProgramListedFlagLISTED_DENIED)
	byACL     = uint32(bpf.ProgramListedFlagLISTED_BY_ACL)
	addressed = uint32(bpf.ProgramListedFlagLISTED_ADDRESS)
	audited   = uint32(bpf.ProgramListedFlagLISTED_AUDITED)
	podList   = uint32(bpf.ProgramListedFlagLISTED_POD_LIST)
	noDNSPod  = uint32(bpf.ProgramListedFlagLISTED_NO_DNS_POD)
	noDNS     = uint32(bpf.ProgramListedFlagLISTED_NO_DNS)
	recorded  = uint32(bpf.ProgramListedFlagLISTED_RECORDED)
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
	skbWords = 64
)

// tries is for a point that mknetd replaces while the program reads it.
const tries = 8

// Ask asks for the endpoint with the address name.Owner, of either family. qtype is the type of the DNS query,
// or 0 if no guest has asked.
//
// A process must call it once before it gives up its privileges, because the eBPF library
// loads a program as a probe.
func Ask(stub *ebpf.Program, name *learned.Name, qtype uint16) (Reply, error) {
	return ask(stub, name, types{always: qtype})
}

// Admit is like Ask, but records the query only if the name is InGroups without NoDNSPod.
// Unless the reply says Recorded, call Ask for the record.
func Admit(stub *ebpf.Program, name *learned.Name, qtype uint16) (Reply, error) {
	return ask(stub, name, types{ifAllowed: qtype})
}

// types has the type of a query for its record; 0: no record.
type types struct{ always, ifAllowed uint16 }

// buffers are reused, because new memory is not in the CPU's cache.
type buffers struct {
	question [512]byte
	skb      [skbWords]uint32
}

var spareBuffers = sync.Pool{New: func() any { return new(buffers) }}

// encode returns a question.
func (b *buffers) encode(name *learned.Name, t types, about byte) []byte {
	order := binary.NativeEndian
	question := name.Append(b.question[:ethernetBytes])
	question = order.AppendUint16(question, t.always)
	question = append(question, about)
	return order.AppendUint16(question, t.ifAllowed)
}

func ask(stub *ebpf.Program, name *learned.Name, t types) (Reply, error) {
	b := spareBuffers.Get().(*buffers)
	defer spareBuffers.Put(b)
	skb := b.skb[:]
	result, err := run(stub, b.encode(name, t, askRules), skb)
	if err != nil {
		return Reply{}, err
	}
	reply := replyOf(result, skb)
	if result&addressed == 0 {
		return reply, nil
	}
	result, err = run(stub, b.encode(name, types{}, askAddress), skb)
	if err != nil || result&addressed == 0 {
		return Reply{}, cmp.Or(err, errors.New("the rules have changed during the query"))
	}
	reply.Address, reply.Address6 = addressIn(skb[sum:sum+1]), addressIn(skb[idLow:sum])
	return reply, nil
}

func run(stub *ebpf.Program, question []byte, skb []uint32) (result uint32, err error) {
	for range tries {
		if result, err = stub.Run(&ebpf.RunOptions{Data: question, ContextOut: skb}); err != nil {
			return 0, fmt.Errorf("run the eBPF program listed: %w", err)
		} else if result&valid != 0 {
			return result, nil
		}
	}
	return 0, errors.New("the eBPF program listed or a policy table is missing")
}

// addressIn returns the zero Addr if all words are 0.
func addressIn(words []uint32) netip.Addr {
	bytes, _ := binary.Append(nil, binary.NativeEndian, words) // words have a fixed size
	if a, _ := netip.AddrFromSlice(bytes); !a.IsUnspecified() {
		return a
	}
	return netip.Addr{}
}

func replyOf(result uint32, skb []uint32) Reply {
	r := Reply{
		ID: uint64(skb[idHigh])<<32 | uint64(skb[idLow]), Tier: policy.TierGroups, Rule: -1, Legend: skb[legend], Sum: skb[sum],
		Recorded:  result&recorded != 0,
		NoDNS:     result&noDNS != 0,
		DualStack: result&dualStack != 0,
		Filtered:  result&filtered != 0, InGroups: result&inGroups != 0, InCluster: result&inCluster != 0, Private: result&private != 0,
		TLS: result&checked != 0, PodList: result&podList != 0, NoDNSPod: result&noDNSPod != 0,
		Audited: result&audited != 0, ByACL: result&byACL != 0, Denied: result&denied != 0, ACLRule: policy.MaxRules - int(result>>16),
	}
	if skb[rule] != ^uint32(0) && (r.InGroups || r.Denied || r.InCluster && !r.Filtered) {
		r.Tier, r.Rule = policy.Tier(skb[rule]>>16), int(uint16(skb[rule]))
	}
	return r
}
