package firewall

import (
	"context"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"mknet/spec/endpoint"
)

// Denial is a rule of the administrator that has refused packets, and applies to endpoints.
type Denial struct {
	Chain, Rule string // in table filter
	Packets     string // its counter
	Endpoints   []endpoint.Endpoint
}

var (
	// managed matches chains in which programs protect their own networks, and ours.
	managed = regexp.MustCompile(`^(DOCKER(-[^U].*)?|(KUBE-|LIBVIRT_|NETAVARK|CNI-ISOLATION|MKNET|MK-).*)$`)
	counter = regexp.MustCompile(` ?-c (\d+) \d+`)
)

// Denials returns the denials that forwarded packets meet before we accept them. It leaves
// out rules about other addresses, rules with matches other than addresses, links and ports,
// and chains that iptables cannot print. It needs no Firewall and changes nothing.
func Denials(ctx context.Context, egress []string, eps []endpoint.Endpoint) []Denial {
	var ways []way
	for _, ep := range eps {
		ways = append(ways, way{&ep, egress, "-s", "-i", false, false}, way{&ep, egress, "-d", "-o", false, false})
	}
	return denials(ctx, "FORWARD", ways)
}

func denials(ctx context.Context, chain string, ways []way) (found []Denial) {
	out, _ := execute(ctx, "", "iptables", "-w", waitSeconds, "-v", "-S", chain)
	v := view{}
	v.parse(strings.Split(out, "\n"))
	for _, text := range v[chain] {
		packets := counter.FindStringSubmatch(text)
		text = strings.TrimSpace(counter.ReplaceAllString(text, ""))
		r := parseRule(text)
		if r.target == filterRoot {
			break
		}
		if packets == nil || packets[1] == "0" || r.target == "" || r.target == "RETURN" || harmless.MatchString(r.target) || managed.MatchString(r.target) {
			continue
		}
		var matching []way
		d := Denial{Chain: chain, Rule: text, Packets: packets[1]}
		for _, w := range ways {
			if w.meet(r) {
				matching = append(matching, w)
				if w.named || !w.peerNamed {
					d.Endpoints = append(d.Endpoints, *w.ep)
				}
			}
		}
		d.Endpoints = slices.CompactFunc(d.Endpoints, func(a, b endpoint.Endpoint) bool { return a.Generation == b.Generation })
		if refuses := r.target == "DROP" || r.target == "REJECT"; refuses && d.Endpoints != nil {
			found = append(found, d)
		} else if !refuses && matching != nil {
			found = append(found, denials(ctx, r.target, matching)...) // the kernel allows no loops
		}
	}
	return found
}

// way is one direction between an endpoint and other machines.
type way struct {
	ep            *endpoint.Endpoint
	egress        []string
	address, link string // the options of iptables for the endpoint's side
	// A rule on the way has named the endpoint, or an address on the other side.
	named, peerNamed bool
}

// meet returns true if packets on this way can match the rule.
func (w *way) meet(r rule) bool {
	for key, value := range r.matches {
		key, inverted := strings.CutPrefix(key, "! ")
		isLink := func(name string) bool {
			prefix, wild := strings.CutSuffix(value, "+")
			return (name == value || wild && strings.HasPrefix(name, prefix)) != inverted
		}
		can := true
		switch key {
		case w.address:
			p, _ := netip.ParsePrefix(value) // an invalid one contains nothing
			can, w.named = p.Contains(w.ep.Address) != inverted, w.named || !inverted
		case w.link:
			can, w.named = isLink(w.ep.HostLink), w.named || !inverted
		case "-s", "-d":
			w.peerNamed = w.peerNamed || !inverted
		case "-i", "-o":
			can = slices.ContainsFunc(w.egress, isLink)
		case "--ctstate", "--state":
			can = strings.Contains(value, "NEW") != inverted
		case "-p", "--dport", "--dports", "--ctorigdstport":
		default:
			can = false
		}
		if !can {
			return false
		}
	}
	return true
}
