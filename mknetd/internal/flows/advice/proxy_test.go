package advice

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

func TestOneNoteForPortsWithoutACheck(t *testing.T) {
	denied := func(name string, port uint16) api.Flow {
		return api.Flow{
			Verdict: api.FlowDenied, Direction: "egress", Protocol: "tcp", Name: name, Port: port,
			Peer: netip.MustParseAddr("192.0.2.1"),
		}
	}
	a := New(Workload{})
	for _, port := range []uint16{80, 443} {
		a.Cure(summary.Line{Flow: denied("a.test", port)})
	}
	if hints := a.Hints(); len(hints) > 0 {
		t.Errorf("ports with a check get the hints %q", hints)
	}
	a.Cure(summary.Line{Flow: denied("gate.test", 3128)})
	a.Cure(summary.Line{Flow: denied("", 8080)})
	if hints := a.Hints(); len(hints) != 1 || !strings.Contains(hints[0], "192.0.2.1:8080, gate.test:3128. If such") {
		t.Errorf("the hints are %q, want one for both entries", hints)
	}
}

// The key would get a port that curl does not use, and the job would then start unchecked.
func TestNoKeyIsSuggestedForAProxyWithoutAPort(t *testing.T) {
	environment := []string{"https_proxy=http://proxy.test"}
	if got := Proxies(environment, nil)[0].Warning(); !strings.HasSuffix(got, "Add the port to the variable") {
		t.Errorf("the warning is %q, want one that asks for the port", got)
	}
	if got := Proxies(environment, []string{"proxy.test:80"}); len(got) > 0 {
		t.Errorf("the key names the proxy, but %v is unknown", got)
	}
}

func TestProxies(t *testing.T) {
	for pair, want := range map[string]string{
		"https_proxy=http://u:p/@x@Proxy.test:3128/":        "proxy.test",
		"ALL_PROXY=socks5h://[2001:db8::1]:1080":            "2001:db8::1",
		"npm_config_https_proxy=p:80":                       "p",
		"JAVA_TOOL_OPTIONS=-Xmx1g -Dhttps.proxyHost=p.test": "p.test",
		"no_proxy=a.test":                                   "",
		"GOPROXY=https://a.test":                            "",
		"http_proxy=":                                       "",
	} {
		if got := append(Proxies([]string{pair}, nil), Proxy{})[0].Host; got != want {
			t.Errorf("%s names the proxy %q, want %q", pair, got, want)
		}
	}
}

func TestNoteNamesTheFirstEntriesOfAScan(t *testing.T) {
	peers := []policy.Peer{
		{Domain: "*.a.test"}, // no entry can have it
		{Domain: "1.test", Private: true},
		{Domain: "1.test"},
		{CIDR: netip.MustParsePrefix("192.0.2.1/32")},
		{CIDR: netip.MustParsePrefix("2001:db8::1/128")},
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		var needs []allowlist.Need
		var want []string
		some := peers[random.IntN(len(peers)):]
		for range 40 {
			n := allowlist.Need{Peer: some[random.IntN(len(some))], Protocol: policy.TCP, Port: 1 + uint16(random.IntN(30))}
			needs = append(needs, n)
			want = append(want, n.Entry())
		}
		want = slices.Compact(slices.Sorted(slices.Values(append(want, ""))))[1:6]
		if got := UncheckedNote(needs); !strings.Contains(got[0], " for "+strings.Join(want, ", ")+", ...") {
			t.Fatalf("got %q, want the entries %q", got, want)
		}
	}
}
