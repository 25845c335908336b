package lists

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Describe returns the entries with their writers. It spells the rules of a policy as entries, if it can.
func (l List) Describe() api.List {
	writers := map[string][]string{}
	var rest Document
	for _, p := range l.parts() {
		if l.AddsToNothing() {
			p.Entries.Rules = nil
		}
		spec := p.Policy.Spec()
		entries, others := allowlist.Split(spec.Egress)
		rest.Ingress = append(rest.Ingress, spec.Ingress...)
		rest.Egress = append(rest.Egress, others...)
		for _, word := range p.Entries.Plus(entries).Words() {
			writers[word] = append(writers[word], p.Name)
		}
	}
	sum := l.sum()
	reply := api.List{Mode: sum.mode(), Published: sum.Published, Changed: !l.Operator.IsZero()}
	var denied []string
	for _, word := range slices.Sorted(maps.Keys(writers)) {
		reply.Entries = append(reply.Entries, api.ListEntry{Entry: word, Note: strings.Join(writers[word], ", ")})
		if name, denies := strings.CutPrefix(word, allowlist.DenialMark); denies {
			denied = append(denied, name)
		} else {
			reply.Allow = append(reply.Allow, word)
		}
	}
	reply.Deny = strings.Join(denied, ", ")
	others := policy.SecurityGroupSpec{Ingress: rest.Ingress}.Allowing(rest.Egress...)
	switch { // entries alone would close all else
	case l.AddsToNothing():
		others.Deny = denied
	case reply.Mode == "":
		others.EgressDefault = policy.Allow
	}
	if !isBlank(others) || OnlyDenies(others) {
		reply.Policy = ExplicitText(others)
	}
	return reply
}

// RulesOf returns the policy that must stand above the entries in a file, if any. It has a default,
// because a file without entries would leave egress open.
func RulesOf(described api.List) endpoint.Policy {
	part, err := readPolicy([]byte(described.Policy))
	if err != nil || described.Mode == "" {
		return described.Policy
	}
	return Text(part.Policy.rejecting().Spec())
}

// Shown returns the Policy of a record for people, with all denials in the key deny. It leaves out the rule that
// Compile adds for learning, because a file with that rule would open every site for good.
func Shown(compiled endpoint.Policy, described api.List) endpoint.Policy {
	own, err := policy.ParseOwn([]byte(compiled))
	if err != nil {
		return compiled
	}
	spec, names := CutDeniedNames(own.Spec)
	denied := strings.Fields(strings.ReplaceAll(described.Deny, ", ", " "))
	spec.Deny = slices.Compact(slices.Sorted(slices.Values(append(denied, names.Entries()...))))
	if described.Mode == api.ListLearn {
		entries, _ := allowlist.ReadWords(described.Allow) // Describe has written them
		spec.Egress = allowlist.Subtract(spec.Egress, allowlist.EveryName())
		spec = spec.Allowing(entries.Beyond(allowlist.Set{Rules: spec.Egress}).Rules...)
	}
	return ExplicitText(spec)
}

// Text returns a policy as a record has it.
func Text(spec policy.SecurityGroupSpec) endpoint.Policy {
	if len(spec.Egress) == 0 { // an empty list would be refused
		spec.Egress = nil
	}
	text, _ := json.Marshal(spec) // it has no value that JSON lacks
	return endpoint.Policy(text)
}

// ExplicitText is Text for a stored or computed policy that a user may give back to mknetd.
func ExplicitText(spec policy.SecurityGroupSpec) endpoint.Policy {
	return Text(policy.Own(spec).Explicit().Spec)
}
