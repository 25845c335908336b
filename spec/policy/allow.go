package policy

import (
	"fmt"
	"slices"
)

// Allowing returns the spec with more egress rules. A peer joins a rule with the same protocol
// and ports, so that names that come one by one do not use up MaxRules.
func (s SecurityGroupSpec) Allowing(rules ...GroupEgress) SecurityGroupSpec {
	s.Egress = slices.Clone(s.Egress)
	known := map[peerKey]bool{}
	for i, rule := range s.Egress {
		s.Egress[i].To = slices.Clip(rule.To) // addPeer must not write into the caller's array
		ports := rule.portsKey()
		for _, peer := range rule.To {
			known[keyOf(ports, peer)] = true
		}
	}
	for _, rule := range rules {
		if len(s.Egress) > MaxRules { // the spec is refused in any case, so spend no time on it
			s.Egress = append(s.Egress, rule)
			continue
		}
		if len(rule.To) == 0 && !slices.ContainsFunc(s.Egress, func(r GroupEgress) bool { return r.samePorts(rule) && len(r.To) == 0 }) {
			s.Egress = append(s.Egress, rule)
		}
		ports := rule.portsKey()
		for _, peer := range rule.To {
			if key := keyOf(ports, peer); !known[key] {
				known[key] = true
				s.addPeer(rule, peer)
			}
		}
	}
	return s
}

// peerKey is equal for equal peers with the same protocol and ports.
type peerKey struct {
	ports, group string
	peer         Peer
}

func (r GroupEgress) portsKey() string { return fmt.Sprint(r.Protocol, r.Ports) }

func keyOf(ports string, peer Peer) peerKey {
	key := peerKey{ports: ports, peer: peer}
	if peer.Group != nil {
		key.group, key.peer.Group = peer.Group.Name, nil
	}
	return key
}

func (s *SecurityGroupSpec) addPeer(like GroupEgress, peer Peer) {
	room := -1
	for i, r := range s.Egress {
		if !r.samePorts(like) || len(r.To) == 0 { // a peer would narrow a rule for all peers
			continue
		}
		if len(r.To) < MaxItems {
			room = i
		}
	}
	if room < 0 {
		like.To = nil
		room, s.Egress = len(s.Egress), append(s.Egress, like)
	}
	s.Egress[room].To = append(s.Egress[room].To, peer)
}

func (r GroupEgress) samePorts(o GroupEgress) bool {
	return r.Protocol == o.Protocol && slices.Equal(r.Ports, o.Ports)
}
