package allowlist

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/policy"
)

// setOf reads entries, and three forms that only a policy has: ENTRY=ADDRESS gives a name its address,
// ENTRY/all has every protocol, and the name "every" stands for a rule without peers.
func setOf(t *testing.T, text string) (all Set) {
	t.Helper()
	for word := range strings.FieldsSeq(text) {
		word, address, isFixed := strings.Cut(word, "=")
		word, everyProtocol := strings.CutSuffix(word, "/all")
		s, err := ReadWords([]string{word})
		if err != nil {
			t.Fatal(err)
		}
		if isFixed {
			s.Rules[0].To[0].Address = netip.MustParseAddr(address)
		}
		if everyProtocol {
			s.Rules[0] = policy.GroupEgress{To: s.Rules[0].To, Protocol: policy.AnyProtocol}
		}
		if strings.HasPrefix(word, "every") {
			s.Rules[0].To = nil
			s.Rules[0].Protocol = Grants(s.Rules...)[0].transport()
		}
		all = all.Plus(s)
	}
	return all
}

func grantOf(t *testing.T, word string) Grant {
	t.Helper()
	return Grants(setOf(t, word).Rules...)[0]
}

func needOf(t *testing.T, word string) Need {
	t.Helper()
	g := grantOf(t, word)
	if g.Protocol == policy.ICMP {
		return Need{Peer: g.Peer, Protocol: g.Protocol}
	}
	return Need{g.Peer, g.Protocol, g.Ports[0].From}
}

// spelled is the inverse of setOf. It keeps the order of the rules, and repeated ones.
func spelled(s Set) string {
	var words []string
	for _, g := range Grants(s.Rules...) {
		word := strings.Replace(g.String(), "every address", "every", 1)
		if g.Peer.Private {
			word += "/private"
		}
		if g.Peer.Address.IsValid() {
			word += "=" + g.Peer.Address.String()
		}
		words = append(words, word)
	}
	s.Rules = nil
	return strings.Join(append(words, s.Words()...), " ")
}

// wantEach checks a test with the words for which it must be true, and with those for which it must be false.
func wantEach(t *testing.T, what string, test func(string) bool, yes, no string) {
	t.Helper()
	for want, words := range map[bool]string{true: yes, false: no} {
		for word := range strings.FieldsSeq(words) {
			if test(word) != want {
				t.Errorf("%s, %s: got %t, want %t", what, word, !want, want)
			}
		}
	}
}

// wantText compares the printed form of a value.
func wantText(t *testing.T, what, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("%.200v:\ngot  %v\nwant %s", what, got, want)
	}
}

// wantPart wants a text with this part, or none for an empty part.
func wantPart(t *testing.T, what any, got, part string) {
	t.Helper()
	if !strings.Contains(got, part) || (part == "" && got != "") {
		t.Errorf("%.200v: got %q, want %q", what, got, part)
	}
}
