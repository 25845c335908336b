package doctor

// Each command here opens only mknet's links. It matches their device group, which no other link has, or else their
// name and their pool together: other machines can have an address of a pool, and other programs a link with "lxc".

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"mknet/internal/text/cure"
	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	firewalldTable = "firewalld"
	unlessWanted   = "nothing if you want that. Otherwise "
	changeRule     = "change the rule or route"
)

// stepAdvice says what to do about a loss in a step.
var stepAdvice = map[api.ProbeStep]string{
	api.StepNamespace: "remove the foreign rule, route or queue, or have the child's runtime call DEL and ADD",
	api.StepHost:      unlessWanted + changeRule,
	api.StepNAT:       "remove the rule that keeps the packet from conntrack or from mknet's NAT",
	api.StepUplink: "check the uplink's cable, qdisc, switch and router. If it is a port of a bridge or bond, " +
		"move its addresses and routes there",
	api.StepReply: "change the rule, route or filter that drops replies from the uplink",
	api.StepDNS:   unlessWanted + "open the way to the DNS server, or set resolver.nameservers",
	api.StepPort:  unlessWanted + changeRule,
}

// reasonAdvice says what to do about a cause, whichever step has lost the packet.
var reasonAdvice = map[endpoint.Reason]string{
	api.Diverted:    unlessWanted + "remove the rule, or start the proxy that it leads to and let the packets reach it",
	api.TTLExpires:  "remove the rule, or raise its value. A child has one more router on its way than a pod",
	api.NoNATPort:   "end some connections to that peer. If a rule of yours does this NAT, give it more ports",
	api.NoRouteBack: "remove the routing rule or route that keeps packets from the links of the endpoints",
}

// lossAdvice says what to do about losses with one cause.
func (n *Input) lossAdvice(losses []api.Loss, affected []endpoint.Endpoint) string {
	first := losses[0]
	condition, advice := unlessWanted, stepAdvice[first.Step]
	ofPool := slices.ContainsFunc(losses, func(l api.Loss) bool { return l.Pool != "" })
	if (ofPool && first.Step == api.StepHost) || first.Step == api.StepPort {
		condition = "if your firewall allows only some machines, set the key probePeers to one of them. Otherwise "
		advice = condition + changeRule
	}
	if first.Rule != nil {
		if accept := n.acceptAdvice(first, ofPool, affected); accept != "" {
			return condition + accept
		}
	}
	return cmp.Or(reasonAdvice[first.Reason], advice) + ". To see it: " + cure.AsRoot("sh -c "+quote.Word(first.Inspect))
}

// nftName matches the names that nft reads as one word. It joins its arguments, so a shell's quotes do not help.
var nftName = lazyre.New(`^[A-Za-z_.][\w./-]*$`)

func isOfIPTables(r api.DroppingRule) bool { return nft.OfIPTables(r.Family, r.Table) }

// acceptAdvice returns the advice with a command that lets the packets pass, or "" if each would open too much.
// ofPool says that the rule cuts off whole pools, and not only one endpoint or peer.
func (n *Input) acceptAdvice(l api.Loss, ofPool bool, affected []endpoint.Endpoint) string {
	r := *l.Rule
	accepts := neededAccepts(l, ofPool)
	switch {
	case r.Table == firewalldTable && (ofPool || r.Hook == "input"):
		return "let firewalld trust mknet's links: " + n.trustInFirewalld()
	case r.Table == firewalldTable, len(accepts) == 0, !nftName.MatchString(r.Table), !nftName.MatchString(r.Chain):
		return ""
	case isOfIPTables(r) && r.Hook == "input" && r.Handle == 0 && ufwRules(endpoint.IPv4) != "":
		return "let ufw accept these packets: " + n.acceptInUFW(affected, r.Port)
	case isOfIPTables(r) && r.Handle != 0: // an accept before the rule could skip mknet's guards
		return ""
	}
	var commands []string
	for _, a := range accepts {
		commands = append(commands, a.commands(r)...)
	}
	if !isOfIPTables(r) {
		commands = []string{"nft " + quote.Word(strings.Join(commands, "; "))}
	}
	return "accept mknet's links in your firewall's file, and for now: " + cure.AsRoot(commands...)
}

// accept is a rule for mknet's links.
type accept struct {
	toEndpoint bool
	state      string // of conntrack; empty: any
	port       uint16 // of the host, for TCP and UDP; 0: any
}

func neededAccepts(l api.Loss, ofPool bool) []accept {
	switch hook := l.Rule.Hook; {
	case hook == "input" && l.Rule.Port != 0 && l.Step != api.StepPort:
		return []accept{{port: l.Rule.Port}}
	case hook == "forward" && l.Step == api.StepPort:
		return []accept{{toEndpoint: true, state: "dnat"}, {state: "established,related"}}
	case hook == "forward" && ofPool:
		return []accept{{}, {toEndpoint: true, state: "established,related"}}
	case hook == "prerouting" && ofPool && l.Step == api.StepHost:
		return []accept{{}}
	}
	return nil
}

// commands returns those of iptables, or a line for nft. The accept comes just before the refusal, so that earlier
// denials still apply.
func (a accept) commands(r api.DroppingRule) []string {
	const group, mask = endpoint.AnyGroup, uint32(endpoint.AnyGroupMask)
	nftLink, iptablesLink := "iifgroup", "--src-group"
	if a.toEndpoint {
		nftLink, iptablesLink = "oifgroup", "--dst-group"
	}
	if isOfIPTables(r) {
		rule := fmt.Sprintf("%stables-nft -t %s -A %s -m devgroup %s %#x/%#x",
			r.Family, r.Table, r.Chain, iptablesLink, group, mask)
		if a.state != "" {
			rule += " -m conntrack --ctstate " + strings.ToUpper(a.state)
		}
		if a.port == 0 {
			return []string{rule + " -j ACCEPT"}
		}
		port := fmt.Sprintf(" --dport %d -j ACCEPT", a.port)
		return []string{rule + " -p udp" + port, rule + " -p tcp" + port}
	}
	rule := fmt.Sprintf("add rule %s %s %s", r.Family, r.Table, r.Chain)
	if r.Handle != 0 {
		rule = fmt.Sprintf("insert rule %s %s %s position %d", r.Family, r.Table, r.Chain, r.Handle)
	}
	rule += fmt.Sprintf(" %s & %#x == %#x", nftLink, mask, group)
	switch {
	case a.state == "dnat":
		rule += " ct status dnat"
	case a.state != "":
		rule += " ct state " + a.state
	case a.port != 0:
		rule += fmt.Sprintf(" meta l4proto { tcp, udp } th dport %d", a.port)
	}
	return []string{rule + " accept"}
}

// trustInFirewalld returns the commands for a zone with mknet's links. It and its policy accept only the pools.
func (n *Input) trustInFirewalld() string {
	const change = "firewall-cmd --permanent "
	var commands []string
	lacks := func(list, name string) bool {
		return !slices.Contains(strings.Fields(output("firewall-cmd", "--permanent", list)), name)
	}
	if lacks("--get-zones", "mknet") {
		commands = append(commands, change+"--new-zone=mknet",
			change+"--zone=mknet --add-interface=lxc+ --add-interface=mkv+ --add-interface=mkd+")
	}
	if lacks("--get-policies", "from-mknet") {
		commands = append(commands, change+"--new-policy=from-mknet",
			change+"--policy=from-mknet --add-ingress-zone=mknet", change+"--policy=from-mknet --add-egress-zone=ANY")
	}
	var rules string
	for _, f := range n.families() {
		for _, p := range n.prefixesOf(n.withStandIns(), f) {
			rules += fmt.Sprintf(" --add-rich-rule='rule family=%s source address=%s accept'", strings.ToLower(f.String()), p)
		}
	}
	commands = append(commands, change+"--zone=mknet"+rules, change+"--policy=from-mknet"+rules, "firewall-cmd --reload")
	return cure.AsRoot(commands...)
}

// acceptInUFW returns the commands that open a port of the host to the pools of the endpoints.
func (n *Input) acceptInUFW(affected []endpoint.Endpoint, port uint16) string {
	const linkPrefixBytes = len("lxc")
	var commands []string
	for _, ep := range affected {
		for _, ip := range ep.IPs() {
			for _, p := range n.prefixesOf([]endpoint.Endpoint{ep}, ip.Family()) {
				link := ep.HostLink[:linkPrefixBytes]
				commands = append(commands, fmt.Sprintf("ufw allow in on %s+ from %s to any port %d", link, p, port))
			}
		}
	}
	slices.Sort(commands)
	return cure.AsRoot(slices.Compact(commands)...)
}

// ufwRules returns the user's rules for the host, as iptables prints them. It is empty unless ufw has been enabled.
func ufwRules(f endpoint.Family) string {
	if f == endpoint.IPv6 {
		return output("ip6tables", "-w", "-S", "ufw6-user-input")
	}
	return output("iptables", "-w", "-S", "ufw-user-input")
}

// output returns what a firewall's program prints. It is empty if the host lacks that firewall, or has turned it off.
func output(program string, args ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), replyWait)
	defer cancel()
	out, _ := exec.CommandContext(ctx, program, args...).Output()
	return string(out)
}
