package firewall

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/endpoint"
)

// Many hosts guard their loopback with a rule like "INPUT ! -i lo -d 127.0.0.0/8 -j REJECT". After DNAT, a
// container's replies to a client at 127.0.0.1 match it. Docker leaves all such clients to its proxy. mknet does so
// only on a host with that guard, because its relay ends with mknetd.

// findLoopbackGuard reports whether the chain INPUT, which has these entries, refuses such replies.
func (f *Firewall) findLoopbackGuard(ctx context.Context, input []entry) (bool, error) {
	refusesSome := func(e entry) bool { return e.Conditional && (e.Target == "DROP" || e.Target == "REJECT") }
	if !f.forwards || f.family != endpoint.IPv4 || !slices.ContainsFunc(input, refusesSome) {
		return false, nil
	}
	chains, err := f.read(ctx, []chainID{{"filter", "INPUT"}})
	if err != nil || !guardsLoopback(chains["INPUT"]) {
		return false, err
	}
	var rules []string // with those of the chains that see all packets, because one may accept the replies first
	for _, text := range chains["INPUT"] {
		rules = append(rules, text)
		if r := parseRule(text); len(r.matches) == 0 && len(r.options) == 0 && r.target != "" && !r.refuses() {
			called, _ := f.read(ctx, []chainID{{"filter", r.target}}) // the target may be no chain
			rules = append(rules, called[r.target]...)
		}
	}
	return guardsLoopback(rules), nil
}

// guardsLoopback reports whether a rule refuses packets to 127.0.0.1, before any rule accepts all replies.
func guardsLoopback(rules []string) bool {
	for _, text := range rules {
		r := parseRule(text)
		forReplies := strings.Contains(r.matches["--ctstate"]+r.matches["--state"], "ESTABLISHED")
		if r.target == "ACCEPT" && forReplies && len(r.matches) == 1 {
			return false
		}
		to, _ := netip.ParsePrefix(r.matches["-d"])
		fromEachLink := r.matchesOnly("-d", "-i") && r.matches["-i"] == ""
		if r.refuses() && to.Addr().IsLoopback() && fromEachLink {
			return true
		}
	}
	return false
}
