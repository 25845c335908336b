package lists

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"mknet/mknetd/internal/policy/allowlist"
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
		reply.Policy = Text(others)
	}
	return reply
}

// PolicyOf returns the own policy of a record with its denials, which a record of release 0.7 has only in its list.
func PolicyOf(ep endpoint.Endpoint) endpoint.Policy {
	l, err := Of(ep)
	if err != nil || ep.Policy == "" || len(l.Held().Denials) == 0 {
		return ep.Policy
	}
	own, err := policy.ParseOwn([]byte(ep.Policy))
	if err != nil {
		return ep.Policy
	}
	return Rights{Spec: own.Spec, written: l.Held().Denials}.PolicyText()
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

// WithoutLearning returns the policy of a list without the rule that Compile adds for learning. A file with
// that rule would open every site for good.
func WithoutLearning(compiled endpoint.Policy, described api.List) endpoint.Policy {
	own, err := policy.ParseOwn([]byte(compiled))
	if err != nil || described.Mode != api.ListLearn {
		return compiled
	}
	entries, _ := allowlist.ReadWords(described.Allow) // Describe has written them
	own.Spec.Egress = allowlist.Subtract(own.Spec.Egress, []policy.GroupEgress{allowlist.EveryName()})
	return Text(own.Spec.Allowing(entries.Beyond(allowlist.Set{Rules: own.Spec.Egress}).Rules...))
}

// Text returns a policy as a record has it.
func Text(spec policy.SecurityGroupSpec) endpoint.Policy {
	text, _ := json.Marshal(spec) // it has no value that JSON lacks
	return endpoint.Policy(text)
}
