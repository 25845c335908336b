package firewall

import (
	"context"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/spec/endpoint"
)

// randomChain draws a port for a flow that must not keep its own.
const randomChain = "MKNET-RANDOM"

// drawRules use SNAT on the egress. MASQUERADE forgets its flows if the link goes down, and a
// flow would come back with another port. But only MASQUERADE can choose among several addresses.
func (f *Firewall) drawRules(protocol string) (rules []string) {
	parts := evenSpans(drawnSpans(f.taken(protocol)))
	if f.up.Sole {
		rules = randomRules("-o "+f.up.Egress[0]+" -p "+protocol+" ", parts, func(s span) string {
			return "-j SNAT --to-source " + f.up.Address.String() + ":" + s.text("-")
		})
	}
	return append(rules, randomRules("-p "+protocol+" ", parts, span.masquerade)...)
}

// drawnSpans returns the ports of NAT without the taken ones. It leaves out short runs of
// ports, to keep the rules few. If too few ports are left then, it returns all.
func drawnSpans(taken []span) (free []span) {
	const shortest = 512
	next, size := natPorts.first, 0
	for _, p := range append(taken, span{lastPort + 1, lastPort + 1}) {
		if part := (span{next, p.first - 1}); part.size() >= shortest {
			free, size = append(free, part), size+part.size()
		}
		next = max(next, p.last+1)
	}
	if size < natPorts.size()/4 {
		return []span{natPorts}
	}
	return free
}

// evenSpans cuts spans into parts that the kernel fills evenly. It takes 16 random bits
// modulo the size (net/netfilter/nf_nat_core.c), so of 55,536 ports it would choose the first
// 10,000 twice as often. Powers of two have no such bias, and small parts have little.
func evenSpans(spans []span) (parts []span) {
	const smallest = 2048 // chance alone would fill a smaller part early
	for _, s := range spans {
		for s.size() > 2*smallest && bits.OnesCount(uint(s.size())) > 1 {
			size := 1 << (bits.Len(uint(s.size()-smallest)) - 1)
			parts = append(parts, span{s.first, s.first + size - 1})
			s.first += size
		}
		parts = append(parts, s)
	}
	return parts
}

// randomRules choose each port of the parts equally often. A target takes only one range.
func randomRules(match string, parts []span, target func(span) string) (rules []string) {
	left := 0
	for _, s := range parts {
		left += s.size()
	}
	for _, s := range parts {
		chance := ""
		if s.size() < left { // in steps that iptables prints without rounding
			chance = fmt.Sprintf("-m statistic --mode random --probability %.11f ", float64(2048*s.size()/left)/2048)
		}
		rules = append(rules, match+chance+target(s)+" --random-fully")
		left -= s.size()
	}
	return rules
}

// snatAddress returns the address in the rules of randomChain, if they have one.
func snatAddress(rules []string) (a netip.Addr) {
	if len(rules) > 0 {
		text, _, _ := strings.Cut(parseRule(rules[0]).options["--to-source"], ":")
		a, _ = netip.ParseAddr(text)
	}
	return a
}

// leaveOldAddress does for SNAT what the kernel does for MASQUERADE: it deletes flows with an
// earlier address of the egress, unless the host still reaches their server from it.
func (f *Firewall) leaveOldAddress(ctx context.Context, eps []endpoint.Endpoint) error {
	old := f.snat
	if !f.up.Address.IsValid() || !old.IsValid() || old == f.up.Address {
		return nil
	}
	ours, stays := map[conntrack.Address]bool{}, map[conntrack.Address]bool{}
	for _, ep := range eps {
		ours[ep.Address.As16()] = true
	}
	err := conntrack.DeleteIf(ctx, func(e *conntrack.Entry) bool {
		if e.Reply.To != old.As16() || !ours[e.Original.From] {
			return false
		}
		server := e.Reply.From
		if _, known := stays[server]; !known {
			routes, _ := netlink.RouteGet(server.Addr().AsSlice()) // an error: there is no route
			stays[server] = slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Src.Equal(old.AsSlice()) })
		}
		return !stays[server]
	})
	if err == nil {
		f.snat = f.up.Address
	}
	return err
}
