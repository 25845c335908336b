package lists

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

func TestEachFieldMakesAList(t *testing.T) {
	for _, c := range []struct {
		keys               string
		confines, isStored bool
	}{
		{"", false, false},
		{"mode: audit", true, true},
		{"entries: [a.test]", true, true},
		{"entries: ['!a.test']", false, true},
		{"published: []", true, true},
		{"policy: {}", true, false},
		{"networks: [{name: shop}]", false, true},
		{"networks: [{mode: audit}]", true, true},
		{"policy: {}, container: {hosts: x}", true, true},
		{"operator: {mode: audit}", true, true},
		{"operator: {policy: {}}", true, true},
		{"operator: {replaces: true}", true, false},
		{"operator: {replaces: true, mode: audit}", true, true},
		{"operator: {entries: [a.test]}", false, true},
		{"operator: {learned: [a.test]}", false, true},
		{"operator: {revoked: [a.test]}", false, true},
		{"operator: {shared: {entries: [a.test]}}", false, true},
	} {
		l := stored(t, c.keys)
		isChanged := strings.HasPrefix(c.keys, "operator")
		got := fmt.Sprint(l.IsZero(), !l.AddsToNothing(), l.Encode() != "", l.Describe().Changed)
		wantText(t, c.keys, got, fmt.Sprint(c.keys == "", c.confines, c.isStored, isChanged))
		wantText(t, c.keys, l.Operator.Equal(Edits{}), fmt.Sprint(!isChanged))
	}
}

func TestRightsOfEachMode(t *testing.T) {
	at := HostEnv{Hosts: allowlist.NewHosts("192.0.2.7 h.test")}
	const extra = ", container: {hosts: 192.0.2.8 h.test p.test}"
	const replaced = "operator: {replaces: true, policy: {egressDefault: audit}}"
	for _, c := range []struct{ keys, mode, want string }{
		{"policy: {egressDefault: allow}", "", "allow"},
		{"policy: {egressDefault: deny}", "enforce", "deny"},
		{"policy: {egressDefault: audit}", "audit", "audit"},
		{"policy: {SITE}, entries: [a.test]", "enforce", "a.test p.test"},
		{"mode: enforce, policy: {egressDefault: deny}", "enforce", "deny"},
		{"mode: enforce, policy: {egressDefault: audit}", "enforce", "reject"},
		{"mode: enforce, entries: [h.test]", "enforce", "reject h.test=192.0.2.7"},
		{"policy: {SITE}, entries: [h.test]" + extra, "enforce", "h.test=192.0.2.8 p.test=192.0.2.8"},
		{"mode: enforce, entries: ['!h.test']", "enforce", "reject !h.test"},
		{"entries: ['!h.test']", "", "!192.0.2.7 !h.test"},
		{"mode: audit", "audit", "audit h.test:53/udp=192.0.2.7"},
		{"mode: learn", "learn", "audit * *:80 h.test:80=192.0.2.7 h.test=192.0.2.7"},
		{"mode: learn, " + replaced, "audit", "audit"},
		{"mode: audit, NEIGHBOURS, " + replaced, "audit", "audit"},
		{"mode: learn, NEIGHBOURS, operator: {replaces: true}", "", ""},
		{"mode: learn, NEIGHBOURS, operator: {replaces: true, mode: audit}", "audit", "audit h.test:53/udp=192.0.2.7"},
		{"mode: enforce, NEIGHBOURS", "enforce", "reject 172.25.0.0/24:22 in/udp"},
		{"mode: enforce, NEIGHBOURS, operator: {replaces: true, keepsEgress: true}", "enforce", "reject 172.25.0.0/24:22"},
		{"operator: {mode: enforce, shared: {entries: [a.test]}}", "enforce", "reject a.test"},
	} {
		l := stored(t, c.keys)
		wantText(t, c.keys, rightsOf(l, at), c.want)
		wantText(t, c.keys, l.ActiveMode(), c.mode)
	}
}

var child = HostEnv{Gateway: netip.MustParseAddr("172.30.0.1")}

func TestRulesForTheRelayOfAChild(t *testing.T) {
	for keys, want := range map[string]string{
		"mode: enforce, entries: ['localhost:80']": "reject 172.30.0.1:80 localhost:80",
		"entries: ['localhost:80', '!172.30.0.1']": "localhost:80",
		"mode: enforce, entries: ['!172.30.0.1']":  "reject !172.30.0.1",
		"published: ['8080:81']":                   "-p8080:81 in/tcp:81",
	} {
		wantText(t, keys, rightsOf(stored(t, keys), child), want)
	}
	want := []policy.PortRange{{From: 1, To: 3}, {From: 5, To: 5}, {From: 65534, To: 65535}}
	wantText(t, "ranges", PortRanges([]uint16{65535, 2, 1, 2, 3, 5, 65534}), fmt.Sprint(want))
}

func TestLimitsOfRights(t *testing.T) {
	long := "h%d." + strings.Repeat("x", 60)
	for _, c := range []struct {
		entries []string
		want    string
	}{
		{numbered(2047, "h%d.test"), ""},
		{append(numbered(2047, "h%d.test"), "!x.test"), "error: 2048 different domains"},
		{numbered(2000, long), "error: at most 131072 fit"},
		{numbered(2000, "!"+long), "error: at most 131072 fit"},
	} {
		entries, err := allowlist.ReadWords(c.entries)
		r := Compile(List{Part: Part{Mode: api.ListEnforce, Entries: entries}}, HostEnv{})
		wantResult(t, c.entries[0], "", errors.Join(err, r.CheckLimits()), c.want)
	}
	for size, want := range map[int]string{131072: "", 131073: "error: 131073 bytes"} {
		filler := policy.SecurityGroupSpec{Deny: []string{strings.Repeat("x", size-len(`{"deny":[""]}`))}}
		wantResult(t, size, "", Rights{Spec: filler}.CheckLimits(), want)
	}
}
