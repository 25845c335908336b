package trace

import (
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// iptables cannot show a native table, so the advice must name the program that has made the chain.
func TestPolicyOfAChainNamesItsProgram(t *testing.T) {
	for _, c := range []struct {
		family                 uint8
		table, object, inspect string
	}{
		{unix.NFPROTO_IPV4, "filter", "iptables filter FORWARD", "iptables -t filter -S FORWARD"},
		{unix.NFPROTO_IPV4, "own", "nft ip own FORWARD", "nft -a list chain ip own FORWARD"},
		{unix.NFPROTO_INET, "filter", "nft inet filter FORWARD", "nft -a list chain inet filter FORWARD"},
	} {
		w := &way{rules: &rules{family: ipv4}}
		w.From = netip.MustParseAddr("192.0.2.1")
		w.rule(t.Context(), message{verdict: verdict{
			family:  c.family,
			table:   c.table,
			chain:   "FORWARD",
			verdict: "drop",
		}})
		got := w.reply().Stations[0]
		if got.Object != c.object || got.Inspect != c.inspect || got.Why != "policy (drop)" {
			t.Errorf("got %+v, want %+v", got, c)
		}
	}
}

func TestOwnChains(t *testing.T) {
	files, _ := filepath.Glob("../kernel/firewall/testdata/*.golden")
	if len(files) == 0 {
		t.Fatal("package firewall has no golden files")
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		netlab.Must(t, err)
		for _, chain := range regexp.MustCompile(`\bMK\S+`).FindAllString(string(text), -1) {
			if !isOwn(hop{Family: "ip", Table: "filter", Chain: chain}) {
				t.Errorf("ownChain lacks %s", chain)
			}
		}
	}
	for _, h := range []hop{
		{Family: "ip", Table: "filter", Chain: "MKNET-SITE"},
		{Family: "ip", Table: "nat", Chain: "MKT"},
		{Family: "ip", Table: "site", Chain: "MKNET-IN"},
		{Family: "ip", Table: "raw mangle", Chain: "MKNET-PRE"},
		{Family: "ip", Table: "mknet-site", Chain: "forward"},
		{Family: "inet", Table: "mknet", Chain: "forward"},
	} {
		if isOwn(h) {
			t.Errorf("a user's chain counts as mknet's: %+v", h)
		}
	}
}

func TestTargetOfALegacyRule(t *testing.T) {
	for text, want := range map[string]string{
		`-j DROP`: "DROP",
		`-m comment --comment "a -j DROP \" -j DNAT \\" -j ACCEPT`:  "ACCEPT",
		`-m comment --comment -j -j REJECT --reject-with tcp-reset`: "REJECT",
		`-m comment --comment "no -j DROP"`:                         "",
		`-j LOG --log-prefix " -j DROP"`:                            "LOG",
		`-j DROPS`:                                                  "DROPS",
	} {
		if got := (legacyRule{text: text}).target(); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
