package firewall

import (
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// accepting runs f with only our rules, and again after another program has put an
// ACCEPT first in FORWARD and INPUT.
func (l *lab) accepting(f func(when string)) {
	f("only our rules")
	for _, base := range []string{"FORWARD", "INPUT"} {
		l.ipt("-I", base, "1", "-j", "ACCEPT")
	}
	f("after a foreign ACCEPT")
	for _, base := range []string{"FORWARD", "INPUT"} {
		l.ipt("-D", base, "-j", "ACCEPT")
	}
}

func TestEgressIsTranslated(t *testing.T) {
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, p := l.child(7), l.pod(2)
		serve(t, l.internet, "0.0.0.0:8080")
		l.ipt("-P", "FORWARD", "DROP")
		defer l.ipt("-P", "FORWARD", "ACCEPT")
		for _, w := range []*workload{c, p} {
			mustReach(t, w.Namespace, "tcp4", netlab.InternetAddr+":8080", netlab.HostAddr)
			mustReach(t, w.Namespace, "udp4", netlab.InternetAddr+":8080", netlab.HostAddr)
			family.Run(t, w.Namespace, "ping", "-c", "1", "-W", "20", netlab.InternetAddr)
		}
		if got := l.faults(c.ep, p.ep); got != nil {
			t.Errorf("faults of healthy endpoints: %q", got)
		}
	})
}

// A pod with ipMasq off keeps its address.
func TestPodWithoutTranslation(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		p := l.pod(2, func(e *endpoint.Endpoint) { e.IPMasq = false })
		family.Run(t, l.internet, "ip", "route", "add", "10.8.8.0/24", "via", netlab.HostAddr)
		serve(t, l.internet, "0.0.0.0:8080")
		mustReach(t, p.Namespace, "tcp4", netlab.InternetAddr+":8080", p.ep.Address.String())
	})
}

// Spoofed packets are dropped in table raw, before conntrack adds them to the victim's
// flows.
func TestSpoofedSource(t *testing.T) {
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, victim, p := l.child(1), l.child(2), l.pod(2)
		s := serve(t, l.internet, "0.0.0.0:8080")
		serve(t, nil, netlab.HostAddr+":8080")
		for _, w := range []*workload{c, p} {
			for _, source := range []string{victim.ep.Address.String(), c.ep.TransitPeer.String(), endpoint.DefaultPools.At(1).Gateway.String(), "10.8.8.77", "8.8.8.8"} {
				if (w == p || ipv6()) && source == c.ep.TransitPeer.String() { // IPv6 has no transit pool
					continue
				}
				if source != c.ep.TransitPeer.String() {
					family.Run(t, w.Namespace, "ip", "addr", "add", source+"/32", "dev", "lo")
				}
				for _, to := range []string{netlab.InternetAddr, netlab.HostAddr} {
					if err := attempt(t, w.Namespace, "udp4", source, to+":8080"); err == nil {
						t.Errorf("%s was answered as %s by %s", w.ep.HostLink, source, to)
					}
				}
				if got := family.Run(t, host, "conntrack", "-L", "-s", source); got != "" {
					t.Errorf("conntrack knows the spoofed source: %s", got)
				}
			}
		}
		if got := s.peers(); len(got) != 0 {
			t.Errorf("the server saw %q", got)
		}
	})
}

func TestSiblingsStayApart(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		a, b := l.child(3), l.child(4)
		published := l.child(5, func(e *endpoint.Endpoint) { e.Publishes, e.PodAccess = true, endpoint.Allow })
		for _, c := range []*workload{b, published} {
			s := serve(t, c.Namespace, addrPort(c.ep.Address, 80))
			l.accepting(func(when string) {
				for _, network := range []string{"tcp4", "udp4"} {
					if mustNotReach(t, a.Namespace, network, addrPort(c.ep.Address, 80)) == nil || len(s.peers()) > 0 {
						t.Errorf("%s: %s from %s reached its sibling", when, network, a.ep.Address)
					}
				}
			})
		}
	})
}

func TestHostAccess(t *testing.T) {
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		const resolver = "192.0.2.53"
		family.Run(t, host, "ip", "addr", "add", resolver+"/32", "dev", "lo")
		t.Cleanup(func() { family.Run(t, host, "ip", "addr", "del", resolver+"/32", "dev", "lo") })
		denied := []*workload{
			l.child(1, func(e *endpoint.Endpoint) { e.DNS.Nameservers = []string{resolver} }),
			l.pod(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Deny }),
		}
		allowed := []*workload{l.child(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Allow }), l.pod(3)}
		serve(t, nil, resolver+":53")
		for _, to := range []string{netlab.HostAddr, denied[0].ep.TransitHost.String(), resolver} {
			serve(t, nil, to+":8080")
		}
		l.accepting(func(string) {
			for _, to := range []string{netlab.HostAddr, denied[0].ep.TransitHost.String(), resolver} {
				for _, network := range []string{"tcp4", "udp4"} {
					for _, w := range denied {
						_ = mustNotReach(t, w.Namespace, network, to+":8080")
					}
					for _, w := range allowed {
						if to != denied[0].ep.TransitHost.String() {
							mustReach(t, w.Namespace, network, to+":8080", w.ep.Address.String())
						}
					}
				}
			}
			for _, w := range denied {
				family.Run(t, w.Namespace, "ping", "-c", "1", "-W", "20", netlab.HostAddr)
				mustReach(t, w.Namespace, "udp4", resolver+":53", w.ep.Address.String())
				mustReach(t, w.Namespace, "tcp4", resolver+":53", w.ep.Address.String())
			}
		})
	})
}

func TestHostReachesEndpoints(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		for _, w := range []*workload{l.child(1), l.pod(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Deny })} {
			serve(t, w.Namespace, addrPort(w.ep.Address, 80))
			for _, network := range []string{"tcp4", "udp4"} {
				if got, err := ask(t, nil, network, "", addrPort(w.ep.Address, 80), passes); err != nil {
					t.Errorf("%s to %s: %q, %v", network, w.ep.Address, got, err)
				}
			}
			// A closed port causes an error at once, because correct ICMP errors pass.
			if _, err := ask(t, nil, "udp4", "", addrPort(w.ep.Address, 81), passes); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("closed port of %s: got %v, want connection refused", w.ep.Address, err)
			}
		}
	})
}

func TestUnsolicitedAndPublished(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		closed := l.child(1)
		open := l.child(2, func(e *endpoint.Endpoint) { e.Publishes = true })
		family.Run(t, l.internet, "ip", "route", "add", endpoint.DefaultPools.Child.String(), "via", netlab.HostAddr)
		for port, c := range map[string]*workload{"8001": closed, "8002": open} {
			serve(t, c.Namespace, addrPort(c.ep.Address, 80))
			for _, network := range []string{"tcp", "udp"} {
				l.ipt("-t", "nat", "-A", "PREROUTING", "-i", netlab.UplinkName, "-p", network, "--dport", port, "-j", "DNAT", "--to-destination", addrPort(c.ep.Address, 80))
			}
		}
		defer l.ipt("-t", "nat", "-F", "PREROUTING")
		l.accepting(func(string) {
			for _, network := range []string{"tcp4", "udp4"} {
				for _, c := range []*workload{closed, open} {
					_ = mustNotReach(t, l.internet, network, addrPort(c.ep.Address, 80))
				}
				_ = mustNotReach(t, l.internet, network, netlab.HostAddr+":8001")
				mustReach(t, l.internet, network, netlab.HostAddr+":8002", netlab.InternetAddr)
			}
		})
	})
}

// The metadata service is blocked, even through DNAT. DNS is allowed if it is the
// resolver.
func TestMetadata(t *testing.T) {
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		denied := []*workload{
			l.child(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Allow }),
			l.pod(2, func(e *endpoint.Endpoint) { e.HostAccess = endpoint.Deny }),
		}
		s := serve(t, l.internet, metadata+":80")
		serve(t, l.internet, metadata+":53")
		serve(t, l.internet, netlab.InternetAddr+":80")
		serve(t, nil, netlab.HostAddr+":80")
		refused := func(when string) {
			for _, w := range denied {
				for _, network := range []string{"tcp4", "udp4"} {
					if err := attempt(t, w.Namespace, network, "", metadata+":80"); err == nil || when != "" && !errors.Is(err, syscall.ECONNREFUSED) {
						t.Errorf("%s: %s to metadata from %s: got %v, want connection refused", when, network, w.ep.Address, err)
					}
				}
			}
		}
		refused("only our rules")
		l.ipt("-t", "nat", "-I", "PREROUTING", "1", "-d", metadata, "-j", "DNAT", "--to-destination", netlab.InternetAddr)
		refused("DNAT to the internet")
		l.ipt("-t", "nat", "-F", "PREROUTING")
		l.ipt("-t", "nat", "-I", "PREROUTING", "1", "-d", metadata, "-j", "DNAT", "--to-destination", netlab.HostAddr)
		_ = mustNotReach(t, denied[0].Namespace, "tcp4", metadata+":80")
		_ = mustNotReach(t, denied[1].Namespace, "tcp4", metadata+":80")
		l.ipt("-t", "nat", "-F", "PREROUTING")
		l.ipt("-t", "nat", "-I", "PREROUTING", "1", "-d", "203.0.113.80", "-j", "DNAT", "--to-destination", metadata)
		for _, w := range denied {
			_ = mustNotReach(t, w.Namespace, "tcp4", "203.0.113.80:80")
		}
		l.ipt("-t", "nat", "-F", "PREROUTING")
		l.accepting(func(string) { refused("") })
		if got := s.peers(); len(got) > 0 {
			t.Errorf("the metadata server was reached by %q", got)
		}
		resolves := l.child(1, func(e *endpoint.Endpoint) { e.DNS.Nameservers = []string{metadata} })
		for _, network := range []string{"tcp4", "udp4"} {
			mustReach(t, resolves.Namespace, network, metadata+":53", netlab.HostAddr)
			_ = mustNotReach(t, resolves.Namespace, network, metadata+":80")
		}
		mustReach(t, l.pod(3).Namespace, "tcp4", metadata+":80", netlab.HostAddr) // hostAccess allow

		// An endpoint that may not ask the service can still be its proxy.
		proxy := denied[0].ep.Address.String()
		serve(t, denied[0].Namespace, proxy+":80")
		l.ipt("-t", "nat", "-A", "OUTPUT", "-d", metadata, "-j", "DNAT", "--to-destination", proxy)
		mustReach(t, nil, "tcp4", metadata+":80", netlab.HostAddr)
		l.ipt("-t", "nat", "-F", "OUTPUT")
	})
}

// Children cannot reach other networks of the host, for example Docker's; pods can.
// These networks are not affected.
func TestOtherNetworksOfTheHost(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, p := l.child(1), l.pod(2)
		other := netlab.New(t)
		// This link's name is similar to a child's.
		veth(t, netlab.End{Link: "mkvpn0", Addr: "10.9.9.1/24"}, netlab.End{NS: other, Link: "vpn0", Addr: "10.9.9.2/24"})
		forward(t, "mkvpn0")
		family.Run(t, other, "ip", "route", "add", "default", "via", "10.9.9.1")
		family.Run(t, l.internet, "ip", "route", "add", "10.9.9.0/24", "via", netlab.HostAddr)
		serve(t, l.internet, "0.0.0.0:8080")
		serve(t, other, "0.0.0.0:8080")
		serve(t, nil, "0.0.0.0:8081")
		mustReach(t, other, "tcp4", netlab.InternetAddr+":8080", "10.9.9.2")
		mustReach(t, other, "tcp4", netlab.HostAddr+":8081", "10.9.9.2")
		mustReach(t, l.internet, "tcp4", "10.9.9.2:8080", netlab.InternetAddr)
		mustReach(t, p.Namespace, "tcp4", "10.9.9.2:8080", "10.9.9.1")
		_ = mustNotReach(t, c.Namespace, "tcp4", "10.9.9.2:8080")
		_ = mustNotReach(t, other, "tcp4", addrPort(c.ep.Address, 8080))
	})
}

// A pod reaches a child only if both allow it. For a child to reach a pod, only the
// child must allow it.
func TestPodAccess(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		set := func(a endpoint.Access) func(*endpoint.Endpoint) {
			return func(e *endpoint.Endpoint) { e.PodAccess = a }
		}
		children := map[bool]*workload{false: l.child(1), true: l.child(2, set(endpoint.Allow))}
		pods := map[bool]*workload{false: l.pod(2, set(endpoint.Deny)), true: l.pod(3)}
		for _, all := range []map[bool]*workload{children, pods} {
			for _, w := range all {
				serve(t, w.Namespace, addrPort(w.ep.Address, 80))
			}
		}
		for childSays, c := range children {
			for podSays, p := range pods {
				if childSays {
					mustReach(t, c.Namespace, "tcp4", addrPort(p.ep.Address, 80), c.ep.Address.String())
				} else {
					_ = mustNotReach(t, c.Namespace, "tcp4", addrPort(p.ep.Address, 80))
				}
				if childSays && podSays {
					mustReach(t, p.Namespace, "tcp4", addrPort(c.ep.Address, 80), p.ep.Address.String())
				} else {
					_ = mustNotReach(t, p.Namespace, "tcp4", addrPort(c.ep.Address, 80))
				}
			}
		}
		mustReach(t, pods[false].Namespace, "tcp4", addrPort(pods[true].ep.Address, 80), pods[false].ep.Address.String())
	})
}

func TestConnectionLimit(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour, func(c *Config) { c.ConnLimit = 5 })
		other := l.child(2)
		serve(t, l.internet, "0.0.0.0:8080")
		for _, full := range []*workload{l.child(1), l.pod(2)} {
			for i := range 5 {
				c, err := dial(t, full.Namespace, "tcp4", "", netlab.InternetAddr+":8080", passes)
				if err != nil {
					t.Fatalf("connection %d of 5: %v", i+1, err)
				}
				defer c.Close()
			}
			// A restart of mknetd keeps the counts, because it does not rewrite correct
			// rules.
			l.share()
			_ = mustNotReach(t, full.Namespace, "tcp4", netlab.InternetAddr+":8080")
			_ = mustNotReach(t, full.Namespace, "udp4", netlab.InternetAddr+":8080")
			mustReach(t, other.Namespace, "tcp4", netlab.InternetAddr+":8080", netlab.HostAddr)
		}
	})
}

func TestResolverIsClosedWithItsLastChild(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		const resolver = "192.0.2.53"
		asks := func(e *endpoint.Endpoint) { e.DNS.Nameservers = []string{resolver} }
		for i, w := range []*workload{l.child(1, asks), l.child(2, asks)} {
			if !strings.Contains(l.ipt("-t", "security", "-S"), family.Say(resolver)) {
				t.Errorf("%d children have gone: the resolver is closed", i)
			}
			if err := l.fw.Remove(ctx(t), w.ep.Generation); err != nil {
				t.Fatal(err)
			}
			// A repair has listed the endpoints before the DEL.
			if _, err := l.fw.EnsureShared(ctx(t), l.fw.up, w.ep); err != nil {
				t.Fatal(err)
			}
		}
		if out := l.ipt("-t", "security", "-S"); strings.Contains(out, family.Say(resolver)) {
			t.Errorf("no child uses the resolver and it is open:\n%s", out)
		}
	})
}

// Pods of other nodes see the endpoints' real addresses, and reach children with
// podAccess.
func TestOtherNodes(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c, p := l.child(7, func(e *endpoint.Endpoint) { e.PodAccess = endpoint.Allow }), l.pod(2)
		alone := l.child(8)
		if err := l.fw.SetRemote(ctx(t), []netip.Prefix{netip.MustParsePrefix(family.Say(netlab.InternetAddr + "/32"))}); err != nil {
			t.Fatal(err)
		}
		serve(t, l.internet, "0.0.0.0:8080")
		for _, w := range []*workload{c, p} {
			family.Run(t, l.internet, "ip", "route", "add", w.ep.Address.String(), "via", netlab.HostAddr)
			mustReach(t, w.Namespace, "tcp4", netlab.InternetAddr+":8080", w.ep.Address.String())
			serve(t, w.Namespace, addrPort(w.ep.Address, 80))
			mustReach(t, l.internet, "tcp4", addrPort(w.ep.Address, 80), netlab.InternetAddr)
		}
		family.Run(t, l.internet, "ip", "route", "add", alone.ep.Address.String(), "via", netlab.HostAddr)
		serve(t, alone.Namespace, addrPort(alone.ep.Address, 80))
		_ = mustNotReach(t, l.internet, "tcp4", addrPort(alone.ep.Address, 80))
		if was := l.share(); len(was) > 0 {
			t.Errorf("rules that are right are written again: %v", was)
		}
	})
}
