package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

// policyLab has endpoints with policies, in the kernel's maps and in the model.
// BPF_PROG_TEST_RUN gives frames to the programs.
type policyLab struct {
	t       testing.TB
	d       *Datapath
	enforce *enforcer.Enforcer
	eps     []endpoint.Endpoint
	index   []uint32
	pools   policy.Pools
	world   *policymodel.World
	probes  bool
	six     bool // send each packet as IPv6, see toIPv6
}

// newPolicyLab makes an endpoint for each address, with the names ep0, ep1 and so on.
func newPolicyLab(t testing.TB, cfg Config, mode endpoint.Mode, addresses ...string) *policyLab {
	t.Helper()
	l := &policyLab{t: t, d: open(t, cfg), six: cfg.IPv6, pools: policy.Pools{"all": netip.MustParsePrefix("10.9.0.0/16")}}
	for _, a := range addresses {
		ep := withFamily(pod(a, 1500), cfg)
		if ep.Mode = mode; mode == endpoint.Multikernel {
			ep.HostLink = ep.Generation.HostLink()
		}
		addLink(t, ep)
		if err := l.d.Ensure(ep); err != nil {
			t.Fatal(err)
		}
		l.add(ep)
	}
	l.begin()
	return l
}

// add adds an endpoint with an existing link.
func (l *policyLab) add(ep endpoint.Endpoint) {
	l.t.Helper()
	ep.ContainerID = fmt.Sprint("ep", len(l.eps))
	link, err := l.d.links.LinkByName(ep.HostLink)
	if err != nil {
		l.t.Fatalf("link %s: %v", ep.HostLink, err)
	}
	l.eps, l.index = append(l.eps, ep), append(l.index, uint32(link.Attrs().Index))
}

// begin opens the enforcer without documents.
func (l *policyLab) begin() {
	l.t.Helper()
	l.enforce = enforcer.New(l.pools)
	if err := l.enforce.Open(l.d.Policy()); err != nil {
		l.t.Fatal(err)
	}
}

// documents parses a short form, one document per line: "acl NAME SPEC", "sg NAME SPEC"
// or "at NAME SPEC".
func documents(t testing.TB, short string) []policy.Object {
	t.Helper()
	var text strings.Builder
	for line := range strings.Lines(short) {
		parts := strings.SplitN(strings.TrimSpace(line), " ", 3)
		if len(parts) != 3 {
			continue
		}
		kind := map[string]policy.Kind{"acl": policy.KindNetworkACL, "sg": policy.KindSecurityGroup, "at": policy.KindAttachment}[parts[0]]
		fmt.Fprintf(&text, "---\napiVersion: mknet.internal/v1\nkind: %s\nmetadata: {name: %s}\nspec: %s\n", kind, parts[1], parts[2])
	}
	if text.Len() == 0 {
		return nil
	}
	objects, err := policy.Parse([]byte(text.String()))
	if err != nil {
		t.Fatal(err)
	}
	return objects
}

// apply activates documents in the kernel and in the model.
func (l *policyLab) apply(objects []policy.Object) {
	l.t.Helper()
	if err := l.applyTo(l.enforce, objects); err != nil {
		l.t.Fatal(err)
	}
}

func (l *policyLab) applyTo(e *enforcer.Enforcer, objects []policy.Object) error {
	l.t.Helper()
	set, err := policy.NewSet(objects...)
	if err != nil {
		l.t.Fatal(err)
	}
	var wanted []enforcer.Endpoint
	var modelled []policy.Endpoint
	for _, ep := range l.eps {
		w := l.wanted(ep)
		wanted = append(wanted, w)
		modelled = append(modelled, w.Endpoint)
	}
	l.world = policymodel.New(set, l.pools, modelled...)
	return e.Apply(set, wanted)
}

// wanted describes an endpoint for the enforcer, like the engine.
func (l *policyLab) wanted(ep endpoint.Endpoint) enforcer.Endpoint {
	p := policy.Endpoint{Address: ep.Address, Address6: ep.IPv6.Address, Network: "net", Name: ep.ContainerID}
	return enforcer.Endpoint{Endpoint: p, ID: Identity(ep.Generation), Probes: l.probes}
}

// pass gives a packet to the program of endpoint i, and returns true if it passes.
func (l *policyLab) pass(d policy.Direction, i int, p ipv4) bool {
	l.t.Helper()
	return l.run(d, i, frame{ip: &p}, skb{}) != retDrop
}

// run gives a frame to the program that judges it: the one in the host stack, or the
// link's for other addresses behind the link.
func (l *policyLab) run(d policy.Direction, i int, f frame, in skb) uint32 {
	l.t.Helper()
	if f.ip == nil || f.typ != 0 || d == policy.Ingress && f.ip.dst != l.eps[i].Address {
		return l.onLink(d, i, f, in)
	}
	if d == policy.Egress {
		in.Ingress = l.index[i]
	}
	return map[uint32]uint32{0: retNext, 1: retDrop}[l.handTo("host_"+d.String(), f, in)]
}

// onLink gives a frame to the program on the endpoint's link.
func (l *policyLab) onLink(d policy.Direction, i int, f frame, in skb) uint32 {
	l.t.Helper()
	name := map[bool]map[policy.Direction]string{
		true:  {policy.Egress: "from_container", policy.Ingress: "to_container"},
		false: {policy.Egress: "from_child", policy.Ingress: "to_child"},
	}[l.eps[i].Mode == endpoint.Veth][d]
	if d == policy.Egress {
		f.src, f.dst = l.eps[i].Generation.PeerMAC(), l.eps[i].Generation.HostMAC()
	} else {
		f.src, f.dst = l.eps[i].Generation.HostMAC(), l.eps[i].Generation.PeerMAC()
	}
	in.IfIndex = l.index[i]
	return l.handTo(name, f, in)
}

func (l *policyLab) handTo(name string, f frame, in skb) uint32 {
	l.t.Helper()
	program, data := inFamily(l.d, l.six, name, f.bytes())
	o := ebpf.RunOptions{Data: data, Context: in}
	for {
		ret, err := program.Run(&o)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			l.t.Fatalf("%s: %v", name, err)
		}
		return ret
	}
}

// out sends a packet from endpoint 0 to peer; in sends one from peer to endpoint 0.
func (l *policyLab) out(peer string, proto uint8, payload []byte) bool {
	l.t.Helper()
	return l.pass(policy.Egress, 0, ipv4{src: l.eps[0].Address, dst: netip.MustParseAddr(peer), proto: proto, payload: payload})
}

func (l *policyLab) in(peer string, proto uint8, payload []byte) bool {
	l.t.Helper()
	return l.pass(policy.Ingress, 0, ipv4{src: netip.MustParseAddr(peer), dst: l.eps[0].Address, proto: proto, payload: payload})
}

// reasons returns the counters that have changed.
func (l *policyLab) reasons(before map[policy.Reason]uint64) map[policy.Reason]uint64 {
	l.t.Helper()
	now, err := l.d.Policy().Reasons()
	if err != nil {
		l.t.Fatal(err)
	}
	for r, n := range before {
		if now[r] -= n; now[r] == 0 {
			delete(now, r)
		}
	}
	return now
}

// forget removes all flows.
func (l *policyLab) forget() {
	l.t.Helper()
	if err := l.d.Policy().eachFlow(func(k flowKey, _ bpf.ProgramCt) error { return remove(k.table.conntrack, k.raw()) }); err != nil {
		l.t.Fatal(err)
	}
}

// age makes all flows older by d nanoseconds.
func (l *policyLab) age(d int64) {
	l.t.Helper()
	all := map[flowKey]bpf.ProgramCt{}
	if err := l.d.Policy().eachFlow(func(k flowKey, v bpf.ProgramCt) error { all[k] = v; return nil }); err != nil {
		l.t.Fatal(err)
	}
	for k, v := range all {
		v.Seen -= uint64(d)
		if err := k.table.conntrack.Put(k.raw(), v); err != nil {
			l.t.Fatal(err)
		}
	}
}

// fill adds n entries of endpoint 0. Every fourth has expired.
func (l *policyLab) fill(n int) {
	l.t.Helper()
	l.forget()
	for at := 0; at < n; at += collectBatch {
		l.put(at, collectBatch, func(id int) bool { return id%4 == 0 })
	}
}

// put adds n entries of endpoint 0, numbered from first. Expired ones are an hour old.
func (l *policyLab) put(first, n int, ended func(id int) bool) {
	l.t.Helper()
	now, err := monotonic()
	if err != nil {
		l.t.Fatal(err)
	}
	owner := bpf.Address(l.eps[0].Address)
	keys, values := make([]bpf.ProgramCtKey, n), make([]bpf.ProgramCt, n)
	for i := range keys {
		id := first + i
		keys[i] = bpf.ProgramCtKey{Saddr: owner, Daddr: uint32(id>>16) + 1, Sport: uint16(id), Proto: protoUDP, Hook: uint8(policy.Egress)}
		values[i].Seen = now
		if ended(id) {
			values[i].Seen = now - uint64(time.Hour)
		}
	}
	if _, err := l.d.pins.Held("policy_conntrack").BatchUpdate(keys, values, &ebpf.BatchOptions{}); err != nil {
		l.t.Fatal(err)
	}
}

func (l *policyLab) flows() int {
	l.t.Helper()
	list, err := l.d.Policy().Flows()
	if err != nil {
		l.t.Fatal(err)
	}
	return len(list)
}

const (
	protoICMP = unix.IPPROTO_ICMP
	protoTCP  = unix.IPPROTO_TCP
	protoUDP  = unix.IPPROTO_UDP
	protoGRE  = unix.IPPROTO_GRE
	protoESP  = unix.IPPROTO_ESP
	protoSCTP = unix.IPPROTO_SCTP
)

// sctp returns an SCTP common header.
func sctp(sport, dport uint16) []byte { return udp(sport, dport, 0, 0, 0, 0)[:12] }

// longRun returns the number of packets in MKNET_POLICY_FUZZ, or def.
func longRun(t testing.TB, def int) int {
	v := os.Getenv("MKNET_POLICY_FUZZ")
	if v == "" {
		return def
	}
	var n int
	if _, err := fmt.Sscan(v, &n); err != nil || n < 1 {
		t.Fatalf("MKNET_POLICY_FUZZ=%s: must be a number of packets", v)
	}
	return n
}
