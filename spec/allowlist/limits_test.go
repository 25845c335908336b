package allowlist

import (
	"fmt"
	"strings"
	"testing"

	"mknet/internal/text/textfile"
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

func TestEachLimitAtItsEdge(t *testing.T) {
	padded := func(start, filler string) func(int) string {
		return func(n int) string { return start + strings.Repeat(filler, n-len(start)) }
	}
	repeated := func(text string) func(int) string { return func(n int) string { return strings.Repeat(text, n) } }
	few := Options{MaxEntries: 3}
	for _, c := range []struct {
		options Options
		text    func(int) string
		most    int
		cause   string
	}{
		{Options{Host: true}, func(n int) string { return fmt.Sprint("localhost:1-", n) }, 256, "at most 256 ports"},
		{Options{}, padded("https://a.test/", "x"), 65536, "at most 65536 bytes"},
		{few, repeated("a.test\n"), 3, "more than 3 entries (at least 4)"},
		{few, repeated("- a.test "), 3, "more than 3 entries (at least 4)"},
		{few, func(n int) string { return "a.test:" + strings.Repeat("1,", n) }, 3, "(at least 4)"},
		// A soft hyphen has two bytes, and vanishes from the name.
		{Options{}, func(n int) string { return padded("a."+strings.Repeat("\u00ad", 500), "x")(n) }, 1024, "at most 253"},
	} {
		mustParse(t, c.options, c.text(c.most))
		wantRefusal(t, c.options, c.cause, c.text(c.most+1))
	}
	wantRefusal(t, few, "(at least 5)", "a.test\n"+strings.Repeat("a.test ", 20))
	wantRefusal(t, Options{}, "split a comment", "#", strings.Repeat("x", textfile.MaxBytes))
	wantRefusal(t, Options{}, "a list has at most", "#", strings.Repeat("x", textfile.MaxBytes+1))
	mustParse(t, Options{Stored: true}, numbered(1025, "a.test:%d"))
	wantText(t, "five warnings", fewWarnings(strings.Fields("a a b c d e")), "[a b c d e]")
	wantText(t, "six", fewWarnings(strings.Fields("a b c d e f")), "[a b c d e and 1 more warnings about the list]")
}

func TestAPolicyHasAtMost128KiB(t *testing.T) {
	const frame = `{"egress":[{"to":[{"domain":""}],"protocol":"icmp"}]}`
	for size, fits := range map[int]bool{131072: true, 131073: false} {
		filler := policy.Peer{Domain: strings.Repeat("x", size-len(frame))}
		if err := checkLimits([]policy.GroupEgress{Need{filler, policy.ICMP, 0}.Rule()}); (err == nil) != fits {
			t.Errorf("%d bytes: got %v", size, err)
		}
	}
}
