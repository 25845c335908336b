package lists

import (
	"strings"
	"testing"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var proxies = []string{"192.0.2.1:3128", "[2001:db8::1]:3128", "proxy.test:3128", "proxy.test:80"}

func storedList(t *testing.T, entries string) List {
	t.Helper()
	set, err := allowlist.ReadWords(strings.Fields(entries))
	if err != nil {
		t.Fatal(err)
	}
	return List{Part: Part{Mode: api.ListEnforce, Entries: set}}
}

func skips(l List) bool { return SkipsChecks(endpoint.Endpoint{List: l.Encode()}, proxies) }

func TestOnlyTCPForTheProxySkipsItsChecks(t *testing.T) {
	for entries, want := range map[string]bool{
		"192.0.2.1:3128/tcp":                  true,
		"192.0.2.1:3128/tcp !bad.test":        false,
		"192.0.2.1:3128/tcp !192.0.2.1":       false,
		"192.0.2.1:80,3128/tcp":               true,
		"[2001:db8::1]:3128/tcp":              true,
		"proxy.test:3128/tcp/private":         true,
		"192.0.2.1:3128 192.0.2.1:22/tcp":     false,
		"192.0.2.1:3128/udp a.test:3128/tcp":  false,
		"192.0.2.0/24:3128/tcp *:3128/tcp":    false,
		"192.0.2.1:*/tcp !192.0.2.1:3128/tcp": false,
		// Earlier releases have stored these for other reasons.
		"proxy.test:80/tcp proxy.test:80-3128/tcp": false,
	} {
		if got := skips(storedList(t, entries)); got != want {
			t.Errorf("%s: skips is %t, want %t", entries, got, want)
		}
	}
}

func TestNeedlessTCPChangesNoPolicy(t *testing.T) {
	got := Compile(storedList(t, "a.test:22/tcp a.test:22 192.0.2.1:22/tcp"), Place{}).PolicyText()
	if want := Compile(storedList(t, "a.test:22 192.0.2.1:22"), Place{}).PolicyText(); got != want {
		t.Errorf("the policy is %s, want %s", got, want)
	}
}

func TestRestartKeepsTCPOnlyIfBothListsSayIt(t *testing.T) {
	start := storedList(t, "proxy.test:3128/tcp")
	for entries, want := range map[string]bool{"proxy.test:3128": false, "proxy.test:3128/tcp": true} {
		next := start.Inheriting(Edits{Part: storedList(t, entries).Part, Replaces: true}, true)
		if got := next.Held().Words(); skips(next) != want || len(got) != 1 || got[0] != entries {
			t.Errorf("after set %s: the list has %q, and skips is %t", entries, got, skips(next))
		}
	}
}
