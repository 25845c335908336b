package allowlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// Set is the meaning of some entries. Its methods return new sets. In JSON it is the array of its Words.
type Set struct {
	Rules     []policy.GroupEgress // one for each peer and range of ports; SecurityGroupSpec.Allowing joins them
	HostPorts []uint16             // TCP ports of the host's loopback, sorted
	Denials   Denials
}

// IsZero reports whether the set has no entry.
func (s Set) IsZero() bool { return !s.Allows() && len(s.Denials) == 0 }

// Allows reports whether the set has an entry that is no denial.
func (s Set) Allows() bool { return len(s.Rules)+len(s.HostPorts) > 0 }

// Plus returns the entries of both sets.
func (s Set) Plus(more Set) Set {
	return Set{
		Rules:     slices.Concat(s.Rules, more.Rules),
		HostPorts: slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.HostPorts, more.HostPorts)))),
		Denials:   slices.Concat(s.Denials, more.Denials.without(s.Denials)),
	}
}

// Minus takes the ports of some entries from the same names and addresses, and removes equal denials.
func (s Set) Minus(gone Set) Set {
	return Set{
		Rules:     Subtract(s.Rules, gone.Rules),
		HostPorts: withoutPorts(s.HostPorts, gone.HostPorts),
		Denials:   s.Denials.without(gone.Denials),
	}
}

// Common returns the entries by which Minus would change held.
func (s Set) Common(held Set) Set {
	common := s.Minus(Set{HostPorts: s.HostPorts, Denials: s.Denials}.Beyond(held))
	common.Rules = nil
	sites := bySite(held.Rules)
	for _, g := range Grants(s.Rules...) {
		if slices.ContainsFunc(sites[g.site()], g.sharesPorts) {
			common.Rules = append(common.Rules, g.rule())
		}
	}
	return common
}

// Beyond returns the entries that held lacks. A name below a wildcard counts, so that it outlasts the wildcard.
func (s Set) Beyond(held Set) Set {
	byPeer := map[policy.Peer][]Grant{}
	for _, g := range Grants(held.Rules...) {
		byPeer[g.Peer] = append(byPeer[g.Peer], g)
	}
	more := Set{HostPorts: withoutPorts(s.HostPorts, held.HostPorts), Denials: s.Denials.without(held.Denials)}
	for _, wanted := range Grants(s.Rules...) {
		missing := wanted.Ports
		for _, g := range byPeer[wanted.Peer] {
			if g.Protocol == wanted.Protocol {
				missing = subtractPorts(missing, g.Ports)
			}
		}
		if len(missing) > 0 {
			more.Rules = append(more.Rules, wanted.rule())
			byPeer[wanted.Peer] = append(byPeer[wanted.Peer], wanted)
		}
	}
	return more
}

func withoutPorts(ports, gone []uint16) []uint16 {
	return slices.DeleteFunc(slices.Clone(ports), func(port uint16) bool { return slices.Contains(gone, port) })
}

// Words is the inverse of Parse. Each entry of the sorted result has one range of ports.
func (s Set) Words() (words []string) {
	for _, g := range Grants(s.Rules...) {
		for _, ports := range g.Ports {
			words = append(words, Grant{g.Peer, g.Protocol, []policy.PortRange{ports}}.word())
		}
	}
	for _, port := range s.HostPorts {
		words = append(words, fmt.Sprint("localhost:", port))
	}
	for _, denial := range s.Denials {
		words = append(words, denial.denialWord())
	}
	slices.Sort(words)
	return slices.DeleteFunc(slices.Compact(words), func(word string) bool { return word == "" })
}

// ReadWords is a fast Parse for texts that each have one entry. It takes entries that open nothing.
func ReadWords(words []string) (Set, error) {
	var l List
	for _, word := range words {
		it := item{words: strings.Split(word, ",")}
		if slices.ContainsFunc(it.words[1:], func(more string) bool { return !morePorts.MatchString(more) }) {
			return Set{}, it.explain(errors.New("give each entry a string of its own"))
		}
		e, err := parseEntry(it.words[0], it.words[1:])
		if err == nil {
			err = e.doubt
		}
		if err == nil {
			err = l.add(Options{Host: true, Idle: true}, it, e)
		}
		if err != nil {
			return Set{}, it.explain(err)
		}
	}
	return l.Set, nil
}

// MarshalJSON writes the Words.
func (s Set) MarshalJSON() ([]byte, error) { return json.Marshal(s.Words()) }

// UnmarshalJSON takes the array of ReadWords.
func (s *Set) UnmarshalJSON(text []byte) (err error) {
	var words []string
	if err := json.Unmarshal(text, &words); err != nil {
		return err
	}
	*s, err = ReadWords(words)
	return err
}

// Split separates the rules that entries can say from the others.
func Split(rules []policy.GroupEgress) (entries Set, others []policy.GroupEgress) {
	for _, g := range Grants(rules...) {
		if g.isEntry() {
			entries.Rules = append(entries.Rules, g.rule())
		} else {
			others = append(others, g.rule())
		}
	}
	return entries, others
}
