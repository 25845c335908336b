package lists

import (
	"strings"
	"testing"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func storedList(t *testing.T, entries string) List {
	t.Helper()
	set, err := allowlist.ReadWords(strings.Fields(entries))
	if err != nil {
		t.Fatal(err)
	}
	return List{Part: Part{Mode: api.ListEnforce, Entries: set}}
}

func TestNeedlessTCPChangesNoPolicy(t *testing.T) {
	got := Compile(storedList(t, "a.test:22/tcp a.test:22 192.0.2.1:22/tcp"), HostEnv{}).PolicyText()
	if want := Compile(storedList(t, "a.test:22 192.0.2.1:22"), HostEnv{}).PolicyText(); got != want {
		t.Errorf("the policy is %s, want %s", got, want)
	}
}

// Format 10 stores the /tcp of an entry for a proxy.
func TestStoredTCPOpensAsThePlainEntry(t *testing.T) {
	l, err := Of(endpoint.Endpoint{List: `{"mode":"enforce","entries":["192.0.2.1:3128/tcp","proxy.test:3128/tcp/private"],` +
		`"operator":{"revoked":["192.0.2.1:3128/tcp"]}}`})
	if got := strings.Join(l.Held().Words(), " "); err != nil || got != "proxy.test:3128/private" {
		t.Errorf("the list has %q, %v; want proxy.test:3128/private", got, err)
	}
}

func TestListConfinesOnlyIfItClosesSomething(t *testing.T) {
	for text, want := range map[string]bool{
		`{"egress":[{"protocol":"all"}]}`:                             false,
		`{"egress":[{"protocol":"all"}],"egressDefault":"reject"}`:    false,
		`{"egress":[{"protocol":"all"}],"deny":["bad.test"]}`:         true,
		`{"egress":[{"protocol":"tcp"}]}`:                             true,
		`{"egress":[{"protocol":"all","to":[{"cidr":"0.0.0.0/0"}]}]}`: true,
		`{"egress":[{"protocol":"tcp"}],"egressDefault":"audit"}`:     false,
		`{"ingress":[{"protocol":"tcp"}]}`:                            false,
	} {
		if got := IsEnforced(endpoint.Endpoint{Policy: endpoint.Policy(text)}); got != want {
			t.Errorf("%s: confines is %t, want %t", text, got, want)
		}
	}
}
