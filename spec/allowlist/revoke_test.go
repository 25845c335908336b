package allowlist

import (
	"testing"
)

func TestChecksOfARevoke(t *testing.T) {
	const neighbours = "172.25.0.0/24:*/udp"
	for _, c := range []struct{ held, revoked, want string }{
		{"a.test b.test", "a.test", ""},
		{"a.test:80,443", "a.test", "still allows a.test:80"},
		{"* a.test", "a.test", "a.test stays open, because the policy allows *:"},
		{"* a.test !a.test", "a.test", ""},
		{"*", "a.test *", ""},
		{"* !a.test", "a.test", "revoke '!a.test'"},
		{"a.test:80", "a.test", "not in the policy, which has a.test:80"},
		{"b.test", "a.test", "not in the policy"},
		{"0.0.0.0/0:1 every:2", "0.0.0.0/0:1", ""},
		{"* " + numbered(8, "h%d.test"), "*", "h7.test, h8.test."},
		{"* " + numbered(9, "h%d.test"), "*", "h7.test, h8.test and more."},

		{"*:80 a.test=192.0.2.1", "a.test", "a.test would lose its fixed address, so *:80 would"},
		{"*:80 a.test=192.0.2.1 b.test=192.0.2.1", "a.test", "a.test would lose"},
		{"*:80=192.0.2.2 a.test=192.0.2.1", "a.test", ""},
		{"b.test 0.0.0.0/0:80 a.test=192.0.2.1", "a.test", ""},

		{"a.test 192.0.2.1:53/udp", "a.test", "a DNS server at 192.0.2.1:53/udp"},
		{"a.test 192.0.2.1:52,54/udp " + neighbours, "a.test", ""},
		{"a.test b.test 192.0.2.1:53/udp", "a.test", ""},
		{"192.0.2.2 192.0.2.1:53/udp", "192.0.2.2", ""},
	} {
		held := setOf(t, c.held)
		revoked := setOf(t, c.revoked)
		got, err := CheckRevoked(revoked.Rules, held.Rules, held.Minus(revoked), setOf(t, neighbours).Rules)
		if err != nil {
			got = err.Error()
		} else if got != "" {
			got += "."
		}
		wantPart(t, c, got, c.want)
	}
}
