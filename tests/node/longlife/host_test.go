package longlife

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// host is a node, with a model of what it must have.
type host struct {
	*node.Node
	t    *testing.T
	dice *rand.Rand

	children, pods *pool
	members        []*member
	peers          *peers
	saved          []savedRules
	empty          []string // the kernel's objects before the first ADD
}

// pool is a small pool. A slot has the addresses of one endpoint.
type pool struct {
	mode    endpoint.Mode
	slots   int
	stride  int            // addresses of a slot
	starts  []string       // the first address of slot 0, in each range of the pool
	foreign map[int]string // by slot: the command that removes its foreign route or address
	adds    int
}

// member is a living child or pod.
type member struct {
	*node.Workload
	pool     *pool
	slot     int
	confined bool // by a policy
	unread   bool // mknetd has started with its record damaged
}

// newHost starts a host with two children and two pods. Four seeds in a row have both backends of iptables, each with
// rare audits, so that ADD and DEL meet the damage, and with audits that run beside them.
func newHost(t *testing.T, seed uint64) *host {
	if seed%2 == 1 {
		netlab.UseLegacy(t)
	}
	h := &host{
		Node: node.Prepare(t,
			"auditInterval: "+[]string{"1h", "1s"}[seed/2%2],
			"childPool: 172.30.0.0/27", "transitPool: 198.19.0.0/27", node.ChildPool6, "routedFrom: []",
			`pools: [{name: pods, prefix: 10.91.0.0/29, prefix6: "fd00:91::/64"}]`),
		t:    t,
		dice: rand.New(rand.NewPCG(seed, 0)),
		children: &pool{
			mode:    endpoint.Multikernel,
			slots:   8,
			stride:  4,
			starts:  []string{"172.30.0.0", "fd00:30::", "198.19.0.0"},
			foreign: map[int]string{},
		},
		pods: &pool{
			mode:    endpoint.Veth,
			slots:   5,
			stride:  1,
			starts:  []string{"10.91.0.2", "fd00:91::2"},
			foreign: map[int]string{},
		},
	}
	h.AddUplink6(t)
	h.run(nil, "ip link add other0 up type bridge; iptables -P FORWARD DROP; ip6tables -P FORWARD DROP")
	// With its last IPv4 address, a link loses its routes.
	netlab.Run(t, "ip", "address", "add", "192.0.2.77/32", "dev", "other0")
	t.Cleanup(func() { netlab.Shell(t, "ip link del other0; iptables -w -P FORWARD ACCEPT") })
	h.peers = newPeers(t, h.Internet)
	h.saveRules() // without those of mknet
	h.Start(t)
	h.empty = h.objects()
	for range 2 {
		h.add(h.children)
		h.add(h.pods)
	}
	h.saveRules()
	return h
}

func pick[T any](h *host, from []T) T { return from[h.dice.IntN(len(from))] }

func (h *host) chance(oneIn int) bool { return h.dice.IntN(oneIn) == 0 }

func (h *host) pools() []*pool { return []*pool{h.children, h.pods} }

// try runs an operator's command in a namespace, or on the host for nil.
func (h *host) try(ns *netlab.Namespace, command string) error {
	h.t.Helper()
	h.t.Log(command)
	_, err := ns.Try("sh", "-ec", command)
	return err
}

func (h *host) run(ns *netlab.Namespace, command string) {
	h.t.Helper()
	netlab.Must(h.t, h.try(ns, command))
}

func (h *host) membersOf(p *pool) []*member {
	return slices.DeleteFunc(slices.Clone(h.members), func(m *member) bool { return m.pool != p })
}

// usable counts the slots that have neither an endpoint nor a foreign route or address.
func (h *host) usable(p *pool) int {
	free := p.slots - len(p.foreign)
	for _, m := range h.membersOf(p) {
		if !m.displaced() {
			free--
		}
	}
	return free
}

// displaced reports whether another program has taken an address of the member.
func (m *member) displaced() bool { return m.pool.foreign[m.slot] != "" }

func (h *host) add(p *pool) {
	h.t.Helper()
	p.adds++
	m := &member{pool: p, confined: h.chance(2)}
	keys := node.Keys{"hostAccess": "deny"}
	if m.confined {
		keys["runtimeConfig"] = node.WithPolicy(node.RejectAllBut(openPort))["runtimeConfig"]
	}
	m.Workload = h.BootWorkload(h.t, string(p.mode), fmt.Sprintf("%s-%03d", p.mode, p.adds), keys)
	h.t.Log("ADD", m.Endpoint.ContainerID, m.Addr(), m.Endpoint.Generation)
	m.slot = int(m.Endpoint.Address.As4()[3]-netip.MustParseAddr(p.starts[0]).As4()[3]) / p.stride
	shared := slices.ContainsFunc(h.membersOf(p), func(other *member) bool { return other.slot == m.slot })
	if shared || m.displaced() {
		h.t.Fatalf("ADD gives out %s, which is in use", m.Addr())
	}
	h.members = append(h.members, m)
}

func (h *host) del(m *member) {
	h.t.Helper()
	h.t.Log("DEL", m.Endpoint.ContainerID)
	m.Stop()
	netlab.Must(h.t, m.CNI(h.t, h.Node, "DEL"))
	h.WaitDeleted(h.t, m.Endpoint)
	h.members = slices.DeleteFunc(h.members, func(other *member) bool { return other == m })
	m.Sandbox.Remove(h.t)
}

// replace deletes a random endpoint of the pool, and adds one.
func (h *host) replace(p *pool) {
	h.t.Helper()
	h.del(pick(h, h.membersOf(p)))
	h.add(p)
}

func (h *host) churn() {
	h.t.Helper()
	h.replace(h.children)
	h.replace(h.pods)
}

// fill takes all usable addresses of a pool. One more ADD must fail.
func (h *host) fill(p *pool) {
	h.t.Helper()
	for h.usable(p) > 0 {
		h.add(p)
	}
	extra := node.Call{Verb: "ADD", ContainerID: "extra", Netns: netlab.New(h.t).Path(), IfName: "eth0"}
	extra.Config = node.Keys{"mode": p.mode}
	if out, err := h.CNI(h.t, extra); node.CodeOf(err) == 0 {
		h.t.Fatalf("ADD without a usable address: %v: %s", err, out)
	}
}

// retire wraps each pool around twice after the last accident, and then empties the host.
func (h *host) retire() {
	h.t.Helper()
	for _, p := range h.pools() {
		for range 2*p.slots - h.usable(p) {
			h.replace(p)
		}
		h.fill(p)
	}
	h.judge()
	for len(h.members) > 0 {
		h.del(pick(h, h.members))
	}
	for _, p := range h.pools() {
		for slot := range p.foreign {
			h.vacate(p, slot)
		}
	}
	h.wantEmpty()
}
