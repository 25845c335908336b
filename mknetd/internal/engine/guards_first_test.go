package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"mknet/internal/linux/uptime"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/flows"
	"mknet/mknetd/internal/host"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// The test looks at the kernel after each step. A link that is down has no routes, so this covers them too.
func TestLinkIsUpOnlyBehindItsGuards(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		h := newSteppedHost(t, f)
		for _, mode := range []endpoint.Mode{endpoint.Multikernel, endpoint.Veth, endpoint.Tap, endpoint.Netdev} {
			t.Run(string(mode), func(t *testing.T) {
				ep := h.add(t, mode)
				h.repair(t, ep)
				h.del(t, ep)
			})
		}
	})
}

// steppedHost is an engine with the data path and without background work. It has one endpoint at a time.
type steppedHost struct {
	e         *Engine
	family    netlab.Family
	afterStep func(ep endpoint.Endpoint, step string)
}

func newSteppedHost(t *testing.T, f netlab.Family) *steppedHost {
	netlab.Clean(t)
	netlab.Uplink(t, 1400)
	keys := f.Pick("pools: [{name: pods, prefix: 10.66.0.0/24}]",
		"{childPool6: 'fd00:30::/64', pools: [{name: pods, prefix: 10.66.0.0/24, prefix6: 'fd00:66::/64'}]}")
	cfg, err := config.Load(netlab.WriteFile(t, keys), true, map[string]string{"stateDir": t.TempDir() + "/state"})
	netlab.Must(t, err)
	bootID, err := uptime.BootID()
	netlab.Must(t, err)
	st, _, err := records.Open(cfg.StateDir, bootID)
	netlab.Must(t, err)
	t.Cleanup(st.Close)

	h := &steppedHost{family: f, afterStep: func(endpoint.Endpoint, string) {}}
	d := Deps{Records: st, Links: links.New(), Repairs: NewQueue(cfg, st)}
	pools := firewall.Config{ChildPool: cfg.ChildPool, ChildPool6: cfg.ChildPool6, TransitPool: cfg.TransitPool}
	d.Firewall, err = firewall.Open(t.Context(), pools)
	netlab.Must(t, err)
	d.Addresses, err = OpenAddresses(cfg, st)
	netlab.Must(t, err)
	d.Host = host.New(host.Config{Config: cfg}, quiet, d.Links, d.Firewall, st)
	d.Policies, err = policy.New(cfg, quiet, d.Links, st, d.Host, d.Repairs, &flows.Recorder{Config: cfg, Store: st})
	netlab.Must(t, err)
	told := func(event, object string) { h.afterStep(st.List()[0], event+" "+object) }
	log := slog.New(witness{slog.DiscardHandler, told})
	h.e, err = New(Config{Config: cfg, DeferredDir: t.TempDir() + "/none"}, log, d)
	netlab.Must(t, err)
	t.Cleanup(func() {
		h.afterStep = func(endpoint.Endpoint, string) {}
		h.e.Close()
		d.Host.Close()
		d.Policies.Close()
		netlab.Must(t, h.e.Purge(context.Background(), func(string) {}))
	})
	netlab.Must(t, d.Host.Open(t.Context()))
	d.Policies.OpenDatapath()
	netlab.Must(t, d.Policies.DatapathTrouble())
	d.Host.ReconcileIPv6(t.Context(), d.Policies)
	netlab.Must(t, h.e.reconcile(t.Context(), sharedObjects))
	return h
}

func (h *steppedHost) add(t *testing.T, mode endpoint.Mode) endpoint.Endpoint {
	req := requestIn(netlab.New(t))
	req.Mode = mode
	req.Policy = `{"egressDefault":"deny"}`
	if mode == endpoint.Netdev {
		req.Device = "nic"
		netlab.Run(t, "ip", "link", "add", "nic", "type", "veth", "peer", "name", "wire")
		t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "nic") })
	}
	_, over := h.e.firewall.Expect(t.Context()) // a lone ADD would write its rules ahead of their turn
	defer over()
	var guarded, opened bool
	h.afterStep = func(ep endpoint.Endpoint, step string) {
		h.wantStored(t, ep, step, endpoint.Allocating)
		if !guarded && h.missingGuard(t, ep) == nil {
			guarded = true
			h.addFlow(t, ep) // as if it had begun just before the last guard
		}
		if !opened && hostLinkIsUp(ep) {
			opened = true
			h.wantGuardedIfUp(t, ep, step)
			h.wantNoFlow(t, ep, step)
		}
	}
	ep, err := h.e.Create(t.Context(), req, nil, remoteCaller)
	netlab.Must(t, err)
	if !opened {
		t.Error("no step of the ADD has brought the link up")
	}
	h.wantStored(t, ep, "the ADD", endpoint.Ready)
	return ep
}

func (h *steppedHost) repair(t *testing.T, ep endpoint.Endpoint) {
	netlab.Run(t, "sh", "-ec", "ip link set $0 down; tc qdisc del dev $0 clsact", ep.HostLink)
	netlab.Must(t, h.e.firewall.Remove(t.Context(), ep.Generation))
	h.withPoint(t, func(points *ebpf.Map, key []byte) { netlab.Must(t, points.Delete(key)) })
	opened := false
	h.afterStep = func(ep endpoint.Endpoint, step string) {
		opened = opened || h.wantGuardedIfUp(t, ep, step)
	}
	netlab.Must(t, h.e.reconcile(t.Context(), sharedObjects))
	netlab.Must(t, h.e.reconcile(t.Context(), ep.Generation))
	if !opened {
		t.Error("no step of the repair has brought the link up")
	}
	netlab.Contains(t, netlab.Run(t, "ip", "route", "get", h.family.Of(ep)), ep.HostLink)
}

func (h *steppedHost) del(t *testing.T, ep endpoint.Endpoint) {
	closed := false
	h.afterStep = func(ep endpoint.Endpoint, step string) {
		h.wantStored(t, ep, step, endpoint.Deleting)
		if !closed && !h.wantGuardedIfUp(t, ep, step) {
			closed = true
			h.addFlow(t, ep) // as if it had begun with the link's last packet
		}
	}
	s := subject{t: t, e: h.e, ep: ep}
	netlab.Must(t, s.del(s.selector()))
	if !closed {
		t.Error("no step of the DEL has removed the link")
	}
	h.wantNoFlow(t, ep, "the DEL")
}

func hostLinkIsUp(ep endpoint.Endpoint) bool {
	link, err := net.InterfaceByName(ep.HostLink)
	return err == nil && link.Flags&net.FlagUp != 0
}

func (h *steppedHost) wantGuardedIfUp(t *testing.T, ep endpoint.Endpoint, step string) (up bool) {
	if !hostLinkIsUp(ep) {
		return false
	}
	if err := h.missingGuard(t, ep); err != nil {
		t.Errorf("after %q the link is up: %v", step, err)
	}
	return true
}

// missingGuard returns an error unless the kernel has the endpoint's policy, programs and firewall chain.
func (h *steppedHost) missingGuard(t *testing.T, ep endpoint.Endpoint) error {
	hasPolicy := false
	h.withPoint(t, func(*ebpf.Map, []byte) { hasPolicy = true })
	if !hasPolicy {
		return errors.New("it has no policy")
	}
	faults, err := h.e.policy.Datapath().Check(ep)
	netlab.Must(t, err)
	if len(faults) > 0 {
		return fmt.Errorf("its programs have the faults %v", faults)
	}
	if ep.Mode.IsChild() {
		_, err = netlab.Try(h.family.Pick("iptables", "ip6tables"), "-S", ep.Generation.Chain())
	}
	return err
}

// withPoint calls use if the kernel has a policy for the host's only endpoint.
func (h *steppedHost) withPoint(t *testing.T, use func(points *ebpf.Map, key []byte)) {
	points, err := ebpf.LoadPinnedMap(datapath.MapsDir(h.e.cfg.PinDir())+"/policy_points", nil)
	netlab.Must(t, err)
	defer points.Close()
	key, err := points.NextKeyBytes(nil)
	netlab.Must(t, err)
	if key != nil {
		use(points, key)
	}
}

func (h *steppedHost) wantStored(t *testing.T, ep endpoint.Endpoint, step string, want endpoint.State) {
	text, err := os.ReadFile(subject{t: t, e: h.e, ep: ep}.recordFile())
	if err != nil || !strings.Contains(string(text), string(want)) {
		t.Errorf("after %q the record's file does not say %s (%v)", step, want, err)
	}
}

func (h *steppedHost) addFlow(t *testing.T, ep endpoint.Endpoint) {
	netlab.Run(t, "conntrack", "-I", "-s", h.family.Of(ep), "-d", h.family.Site(),
		"-p", "udp", "--sport", "7", "--dport", "7", "-t", "600")
}

func (h *steppedHost) wantNoFlow(t *testing.T, ep endpoint.Endpoint, step string) {
	if out := netlab.Run(t, "conntrack", "-L", "-s", h.family.Of(ep)); strings.Contains(out, "sport=7 ") {
		t.Errorf("after %q conntrack has an old flow: %s", step, out)
	}
}

func requestIn(ns *netlab.Namespace) api.CreateRequest {
	name := endpoint.Attachment{Network: "n", ContainerID: ns.Name, IfName: "eth0"}
	return api.CreateRequest{Attachment: name, NetnsPath: ns.Path()}
}

func (h *steppedHost) addPod(t *testing.T) subject {
	s := subject{t: t, e: h.e, ns: netlab.New(t)}
	req := requestIn(s.ns)
	req.Mode = endpoint.Veth
	var err error
	s.ep, err = h.e.Create(t.Context(), req, nil, remoteCaller)
	netlab.Must(t, err)
	return s
}
