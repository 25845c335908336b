package flowlog

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/summary"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// legend has the names of an endpoint's rules. A record has the number of its legend, so it
// names the right rule even if the policy has changed since.
type legend struct {
	text    string                    // all labels
	labels  [2][policy.Tiers][]string // egress, ingress; the default is last
	special map[uint16]policy.Rule    // the rules with tls or an address, by number
	ofList  []policy.Rule             // the egress rules of the groups, if the endpoint has a list
	audits  bool                      // that list
	unused  bool                      // at the last sweep
}

// legends are by a hash of their text, so that the next mknetd finds the same numbers.
type legends map[uint32]*legend

var tierNames = [policy.Tiers]string{"NetworkACL", "SecurityGroup", "ClusterNetworkPolicy(Admin)", "NetworkPolicy", "ClusterNetworkPolicy(Baseline)"}

// add needs hasList because the rules of a policy alone have no entries.
func (all legends) add(tiers []policy.Rules, hasList bool) uint32 {
	l := &legend{special: map[uint16]policy.Rule{}}
	for _, rules := range tiers {
		var labels []string
		for i, r := range rules.List {
			if r.IsChecked() || slices.ContainsFunc(r.Domains, func(d policy.Domain) bool { return d.Address.IsValid() }) {
				l.special[uint16(i)] = r
				l.text += fmt.Sprintln(i, r.TLS, r.Domains, r.Ports)
				if r.HTTP {
					l.text += "http\n"
				}
			}
			labels = append(labels, r.Policy.String()+" "+r.Path)
		}
		isListed := hasList || rules.Policy == kubepod.ListKey
		if rules.Tier == policy.TierGroups && rules.Direction == policy.Egress && isListed {
			l.ofList = rules.List
			l.audits = rules.Audit
			l.text += fmt.Sprintln(sumOf(rules.List), rules.Audit)
		}
		document := tierNames[rules.Tier]
		if rules.Policy != (policy.Key{}) {
			document = rules.Policy.String()
		}
		labels = append(labels, document+" default")
		l.labels[rules.Direction-policy.Egress][rules.Tier] = labels
		l.text += fmt.Sprintln(rules.Direction, rules.Tier, strings.Join(labels, ","))
	}
	number := crc32.ChecksumIEEE([]byte(l.text))
	for number == 0 || all[number] != nil && all[number].text != l.text {
		number++
	}
	all[number] = l
	return number
}

func isOwn(r policy.Rule) bool { return r.Policy == policy.OwnKey || r.Policy == kubepod.ListKey }

// sumOf tells lists apart that have the same labels.
func sumOf(rules []policy.Rule) uint32 {
	sum := crc32.NewIEEE()
	for _, r := range rules {
		fmt.Fprintln(sum, r.Protocol, r.Ports, r.CIDRs, r.CIDRs6)
		for _, d := range r.Domains {
			fmt.Fprintln(sum, d.Pattern, d.Private)
		}
	}
	return sum.Sum32()
}

// entrySeparator stands between a stored record's rule and its entry.
const entrySeparator = "\t"

// entry returns the entry that decided behind entrySeparator, or nothing.
func (all legends) entry(r *flowring.Record) string {
	l := all[r.Legend]
	tier, ok := r.Reason.Tier()
	if l == nil || !ok || tier != policy.TierGroups || r.Flags&flowring.Ingress != 0 || int(r.Rule) >= len(l.ofList) {
		return ""
	}
	rule := l.ofList[r.Rule]
	entry := allowlist.EntryOf(rule, string(r.Name), r.Peer)
	isUnwritten := rule.Path == kubepod.LookupPath || (l.audits && allowlist.IsEveryName(entry))
	if !isOwn(rule) || isUnwritten {
		return ""
	}
	return entrySeparator + entry
}

// rule names the rule that decided.
func (all legends) rule(r *flowring.Record) string {
	if r.Reason == flowring.Firewall {
		return summary.FirewallRule
	}
	if r.Reason == flowring.Scan {
		return summary.ScanRule
	}
	tier, ok := r.Reason.Tier()
	if !ok {
		return r.Reason.String()
	}
	var labels []string
	if l := all[r.Legend]; l != nil {
		labels = l.labels[r.Flags&flowring.Ingress/flowring.Ingress][tier]
	}
	switch {
	case len(labels) > 0:
		return labels[min(int(r.Rule), len(labels)-1)]
	case r.Rule == flowring.NoRule:
		return "earlier " + tierNames[tier] + " default"
	}
	return fmt.Sprintf("earlier %s rule %d", tierNames[tier], r.Rule) // it changed while no mknetd ran
}

// describe adds what the record's rule has beside its name, so that a suggestion can keep it.
func (all legends) describe(r *flowring.Record) {
	l := all[r.Legend]
	if l == nil || len(r.Name) == 0 || r.Flags&(flowring.Query|flowring.Ingress|flowring.Denied) != 0 {
		return
	}
	tier, _ := r.Reason.Tier()
	for number, rule := range l.special {
		for _, d := range rule.Domains {
			if !policy.MatchDomain(d.Pattern, string(r.Name)) {
				continue
			}
			r.HandedOver = r.HandedOver || d.Address == r.Peer
			matches := number == r.Rule
			if tier != policy.TierGroups { // the record has the rule of a later tier
				matches = policy.Protocol(r.Protocol) == policy.TCP && r.Reason != policy.Audited &&
					(len(rule.Ports) == 0 || slices.ContainsFunc(rule.Ports, func(p policy.PortRange) bool { return p.From <= r.PeerPort && r.PeerPort <= p.To }))
			}
			r.TLS = r.TLS || rule.TLS && matches
			r.HTTP = r.HTTP || rule.HTTP && matches
		}
	}
}

// sweep removes the legends that two sweeps have found unused. The ring is read between them.
func (all legends) sweep(logs map[uint64]*endpointLog) {
	used := map[uint32]bool{}
	for _, l := range logs {
		used[l.legend] = true
	}
	for number, l := range all {
		if l.unused && !used[number] {
			delete(all, number)
		}
		l.unused = !used[number]
	}
}
