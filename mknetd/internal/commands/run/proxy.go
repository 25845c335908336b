package run

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

const proxyLookupTime = 3 * time.Second

// checkProxies refuses a job whose list opens a proxy that mknetd does not know, and warns of the others.
func (j *job) checkProxies(ctx context.Context, unknown []advice.Proxy) error {
	for _, proxy := range unknown {
		if slices.ContainsFunc(proxy.Ports(), func(port uint16) bool { return j.allowed.opens(ctx, proxy, port) }) {
			return fmt.Errorf("the list would open every site behind a proxy, so close that port or unset the variable: %s",
				proxy.Warning())
		}
		j.Warn(proxy.Warning())
	}
	return nil
}

// opens reports whether the job could use a proxy without any check. In audit and learn mode that voids only denials.
func (s *jobPolicy) opens(ctx context.Context, proxy advice.Proxy, port uint16) bool {
	denials := s.rights.Denials
	if proxy.IsLocal() {
		return slices.Contains(s.Entries.HostPorts, port) && !denials.HasHostPort(port)
	}
	hasPort := func(r policy.GroupEgress) bool {
		return policy.CoversPorts(r.Protocol, r.Ports, policy.TCP, []policy.PortRange{{From: port, To: port}})
	}
	allowsAll := s.rights.Mode != api.ListEnforce
	if (allowsAll && len(denials) == 0) || (!allowsAll && !slices.ContainsFunc(s.rights.Spec.Egress, hasPort)) {
		return false
	}
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	rules := lists.Compile(s.list, lists.HostEnv{Hosts: allowlist.NewHosts(string(hosts))}).Spec.Egress
	need := func(peer policy.Peer) allowlist.Need {
		return allowlist.Need{Peer: peer, Protocol: policy.TCP, Port: port}
	}
	opensName := func(private bool) bool {
		n := need(policy.Peer{Domain: proxy.Host, Private: private})
		return !denials.Has(n) && (allowsAll || n.MetBy(rules))
	}
	ctx, cancel := context.WithTimeout(ctx, proxyLookupTime)
	defer cancel()
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", proxy.Host)
	if err != nil {
		return opensName(false)
	}
	_, notAddress := netip.ParseAddr(proxy.Host)
	return slices.ContainsFunc(addresses, func(a netip.Addr) bool {
		a = a.Unmap()
		n := need(policy.Peer{CIDR: netip.PrefixFrom(a, a.BitLen())})
		return !denials.Has(n) && (allowsAll || n.MetBy(rules) || (notAddress != nil && opensName(a.IsPrivate())))
	})
}
