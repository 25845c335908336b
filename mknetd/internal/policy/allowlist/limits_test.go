package allowlist

import (
	"fmt"
	"strings"
	"testing"

	"mknet/spec/policy"
)

func numbered(n int, format string) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format+"\n", i+1)
	}
	return text.String()
}

func TestRefusalsNameTheLimit(t *testing.T) {
	for cause, text := range map[string]string{
		"2048 different domains, at most 2047":    numbered(2048, "h%d.test"),
		"20000 different domains, at most 2047":   numbered(20000, "h%d.test:%[1]d"),
		"3000 different IPv6 CIDRs, at most 2047": numbered(3000, "2001:db8:%x::/48"),
		"1025 rules, at most 1024":                numbered(1025, "a.test:%d"),
		"bytes, at most 131072":                   numbered(2000, "h%d."+strings.Repeat("x", 60)),
		"more than 32768 entries":                 "localhost:1" + strings.Repeat(",1-256", 40000),
		"at most 65536 bytes":                     strings.Repeat("x", 1<<20),
		// ToASCII would refuse the last character, but only after its costly work.
		"at most 253": strings.Repeat("中", 20000) + "\ufffd",
	} {
		wantRefusal(t, Options{Host: true}, cause, text)
	}
}

func TestLongHonestLists(t *testing.T) {
	names := numbered(policy.MaxDomains-2, "* h%d.bücher.example # a remark")
	longName := strings.Repeat(strings.Repeat("中", 55)+".", 3) + "test"
	signedURL := "https://a.test/?signature=" + strings.Repeat("x", 8000)
	if got := len(mustParse(t, Options{}, names, longName, signedURL).Rules); got != policy.MaxDomains {
		t.Errorf("got %d rules, want %d", got, policy.MaxDomains)
	}
}

func TestWarningsAreFew(t *testing.T) {
	got := mustParse(t, Options{}, strings.Repeat(numbered(100, "word%d"), 3)).Warnings
	if len(got) != maxWarnings+1 || !strings.Contains(got[maxWarnings], "95 more") {
		t.Errorf("got %q", got)
	}
}
