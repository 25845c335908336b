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
	if len(rest.Ingress)+len(rest.Egress) > 0 {
		reply.Policy = Text(policy.SecurityGroupSpec{Ingress: rest.Ingress}.Allowing(rest.Egress...))
	}
	return reply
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
