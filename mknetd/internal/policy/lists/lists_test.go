package lists

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// started reads a list or a policy, as a job's -f does.
func started(t *testing.T, text string) List {
	t.Helper()
	var in Input
	if err := in.AddFile(allowlist.Options{Host: true}, "file", []byte(text)); err != nil {
		t.Fatal(err)
	}
	l := List{Part: Part{Entries: in.Entries, Policy: in.Policy}}
	if in.Policy == nil {
		l.Mode = api.ListEnforce
	}
	return l
}

// edited applies a line such as "allow a.test", to a list that has been through a record.
func edited(t *testing.T, l List, line string) (List, []string, error) {
	t.Helper()
	action, entries, _ := strings.Cut(line, " ")
	change, err := ReadChange(api.ListRequest{Action: action, Entries: strings.Fields(entries)}, never)
	if err != nil {
		t.Fatal(err)
	}
	return throughRecord(t, l).Edit(change)
}

var never = Edits{}.Since

func throughRecord(t *testing.T, l List) List {
	t.Helper()
	var ep endpoint.Endpoint
	if !l.IsZero() {
		ep.Policy = Compile(l, HostEnv{}).PolicyText()
	}
	if !l.Base().IsZero() {
		ep.BasePolicy = Compile(l.Base(), HostEnv{}).PolicyText()
	}
	ep.List = l.Encode()
	again, err := Of(ep)
	if err != nil {
		t.Fatal(err)
	}
	return again
}

func words(l List) string {
	var all []string
	for _, e := range l.Describe().Entries {
		all = append(all, e.Entry)
	}
	return strings.Join(all, " ")
}

func TestEdits(t *testing.T) {
	for _, c := range []struct{ held, edits, want string }{
		{"a.test b.test", "revoke A.test.", "b.test []"},
		{"a.test/private a.test/tcp", "revoke https://a.test", " [] reject"},
		{"a.test:1-9 b.test:1-9", "revoke a.test:1,5", "a.test:2-4 a.test:6-9 b.test:1-9 [the policy still allows a.test:2-4,6-9]"},
		{"a.test:80,443 a.test/icmp", "revoke a.test:* a.test/icmp", " [] reject"},
		{"*.a.test x.a.test a.test", "revoke *.a.test", "a.test x.a.test [the policy still allows x.a.test]"},
		{"*.a.test x.a.test xa.test", "revoke x.a.test *.a.test", "xa.test []"},
		{"egress: [{to: [{domain: a.test}], protocol: tcp}]", "revoke a.test", "a.test:1-442/tcp a.test:444-65535"},
		{"egress: [{to: [{domain: a.test}], protocol: tcp}]", "revoke a.test:*", " [] reject"},
		{"*.a.test x.a.test", "revoke x.a.test", "x.a.test stays open, because the policy allows *.a.test:"},
		{"192.0.2.0/24:80", "revoke 192.0.2.1:80", "192.0.2.1:80 stays open, because the policy allows 192.0.2.0/24:80"},
		{"a.test 0.0.0.0/0:443", "revoke a.test", "a.test stays open"},
		{"192.0.2.1:80 [::/0]:80", "revoke 192.0.2.1:80", "[::/0]:80 []"},
		{"egress: [{protocol: all}]", "revoke a.test", "a.test stays open, because the policy allows every address"},
		{"a.test b.test", "revoke a.test c.test", "c.test is not in the policy"},
		{"a.test:80", "revoke a.test", "a.test is not in the policy, which has a.test:80"},
		{"a.test 192.0.2.1:53/udp", "revoke a.test", "without a name in the policy"},
		{"egressDefault: audit", "revoke a.test", "no list is enforced"},
		{"a.test", "revoke localhost:80", "localhost:80 is not in the list"},
		{"a.test/tcp", "revoke a.test; allow a.test", "a.test []"},

		{"!x.a.test", "allow *.a.test", "!x.a.test *.a.test []"},
		{"!0.0.0.0/0", "allow a.test", "!0.0.0.0/0 a.test [a.test stays closed, because the denial !0.0.0.0/0 " +
			"has its addresses too. Remove that denial: a list closes all other addresses by itself]"},
		{"!x.a.test", "allow x.a.test", "!x.a.test x.a.test [x.a.test stays closed, because of the denial !x.a.test]"},
		{"!localhost", "allow localhost:80", "!localhost localhost:80 [localhost:80 stays closed"},
		{"*.a.test !x.a.test", "revoke x.a.test", "x.a.test is not allowed, but denied"},
		{"*.a.test !x.a.test", "revoke !x.a.test", "*.a.test []"},
		{"*.a.test !x.a.test", "revoke !y.a.test", "!y.a.test is not in the list"},
		{"*.a.test !x.a.test", "revoke !x.a.test; allow !x.a.test", "!x.a.test *.a.test []"},
		{"a.test !b.test", "allow !c.test:25 d.test; set e.test", "!b.test !c.test:25 e.test [denials stay"},
		{"a.test !b.test", "allow !c.test; revoke a.test !b.test; remove", "!b.test a.test []"},
		{"a.test !b.test", "learn", "!b.test a.test [] audit"},
		{"ingress: [{protocol: icmp}]", "allow !a.test", "!a.test [] \n"},
		{".a.test:80 !.x.a.test", "revoke a.test:80", "!*.x.a.test !x.a.test *.a.test:80 []"},
		{".a.test, .bücher.test/private", "revoke .a.test", "*.xn--bcher-kva.test/private xn--bcher-kva.test/private []"},
		{"ingress: [{protocol: icmp}]", "allow a.test", "a.test [] reject"},
	} {
		l := started(t, c.held)
		var warnings []string
		var err error
		for line := range strings.SplitSeq(c.edits, "; ") {
			l, warnings, err = edited(t, l, line)
		}
		got := fmt.Sprintln(words(throughRecord(t, l)), warnings, Compile(l, HostEnv{}).Spec.EgressDefault)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s, then %s: got %s, want %s", c.held, c.edits, got, c.want)
		}
	}
}

// A list must behave as a set of names with ports, and its policy change only if that set does.
func TestAllowAndRevokeFollowASet(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	l := started(t, "n0.test:65526-65535")
	want := openPairs(l.Entries.Rules)
	for range 3000 {
		first := 65526 + random.IntN(10)
		entry := fmt.Sprintf("n%d.test:%d-%d", random.IntN(3), first, first+random.IntN(65536-first))
		pairs := openPairs(started(t, entry).Entries.Rules)
		before := Compile(l, HostEnv{}).Spec
		size := len(want)
		if random.IntN(2) == 0 {
			l, _, _ = edited(t, l, "allow "+entry)
			maps.Copy(want, pairs)
		} else if next, _, err := edited(t, l, "revoke "+entry); err == nil {
			l = next
			maps.DeleteFunc(want, func(pair string, _ bool) bool { return pairs[pair] })
		}
		after := Compile(l, HostEnv{}).Spec
		if !maps.Equal(openPairs(after.Egress), want) || reflect.DeepEqual(before, after) != (size == len(want)) {
			t.Fatalf("%s has turned %v into %v, want %v", entry, before, after, want)
		}
	}
}

func openPairs(rules []policy.GroupEgress) map[string]bool {
	pairs := map[string]bool{}
	for _, g := range allowlist.Grants(rules...) {
		for _, r := range g.Ports {
			for port := int(r.From); port <= int(r.To); port++ {
				pairs[fmt.Sprint(g.Peer.Domain, ":", port)] = true
			}
		}
	}
	return pairs
}

func TestEachOrderGivesTheSamePolicy(t *testing.T) {
	entries := strings.Fields("*.a.test x.a.test:80 x.a.test/private !y.a.test !192.0.2.1 192.0.2.0/24:22 localhost:80,81 !localhost:81")
	at := HostEnv{Hosts: allowlist.NewHosts("192.0.2.7 h.a.test"), Gateway: netip.MustParseAddr("172.30.0.1")}
	spell := func(r Rights) string { return fmt.Sprint(Text(r.Spec), r.DenialText(), r.Ports) }
	want := spell(Compile(started(t, strings.Join(entries, "\n")), at))
	random := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		random.Shuffle(len(entries), reflect.Swapper(entries))
		atStart := 1 + random.IntN(len(entries))
		l := started(t, strings.Join(entries[:atStart], "\n"))
		for _, entry := range entries[atStart:] {
			l, _, _ = edited(t, l, "allow "+entry)
		}
		if got := spell(Compile(l, at)); got != want {
			t.Fatalf("%q with %d at the start:\ngot  %s\nwant %s", entries, atStart, got, want)
		}
	}
}

func TestDenialsOfLocalhost(t *testing.T) {
	for denial, want := range map[string]string{
		"localhost": "[]", "localhost:443": "[80 81]",
		"localhost:81": "[80]", "127.0.0.1": "[]", "[::1]:80": "[81]",
		"localhost:80/udp": "[80 81]", "a.test": "[80 81]",
	} {
		if got := fmt.Sprint(started(t, "localhost:80,81 !"+denial).Ports().Localhost); got != want {
			t.Errorf("!%s leaves %s open, want %s", denial, got, want)
		}
	}
}

func TestDenialsWithoutAListCloseTheAddressesOfHostsFiles(t *testing.T) {
	l, _, err := edited(t, List{}, "allow !.a.test !b.test:25 !c.test")
	l.Container.Hosts = "192.0.2.1 x.a.test"
	r := Compile(l, HostEnv{Hosts: allowlist.NewHosts("192.0.2.2 b.test b\n192.0.2.3 c.test other.test")})
	const want = "[*.a.test 192.0.2.1 192.0.2.2:25 a.test b.test:25 c.test] [a hosts file gives c.test"
	if got := fmt.Sprint(r.Denials.Entries(), r.Warnings); err != nil || !strings.HasPrefix(got, want) {
		t.Errorf("got %s, %v", got, err)
	}
}

// policy.ParseOwn of these releases refuses the key deny.
func TestDeniedNamesStayReadableForOlderPrograms(t *testing.T) {
	text := Compile(started(t, "*.a.test !.x.a.test"), HostEnv{}).PolicyText()
	got := words(started(t, string(text)))
	if strings.Contains(string(text), "deny") || got != "!*.x.a.test !x.a.test *.a.test" {
		t.Errorf("%s is read as %s", text, got)
	}
}

func TestDeniedRangeSparesTheRelayOfAChild(t *testing.T) {
	gateway := netip.MustParseAddr("172.30.0.1")
	denials := Compile(started(t, "localhost:80 !172.30.0.0/24"), HostEnv{Gateway: gateway}).Denials
	for a := gateway.Prev().Prev(); a.String() != "172.30.1.1"; a = a.Next() {
		need := allowlist.Need{Peer: policy.Peer{CIDR: netip.PrefixFrom(a, 32)}, Protocol: policy.TCP, Port: 80}
		if want := a != gateway && strings.HasPrefix(a.String(), "172.30.0."); denials.Has(need) != want {
			t.Errorf("%s is denied: want %t", a, want)
		}
	}
}

func TestSetOfAShownListChangesNothing(t *testing.T) {
	for _, edits := range []string{"allow b.test", "revoke 172.25.0.0/24:22", "allow !c.test; revoke a.test"} {
		l := started(t, "a.test localhost:80")
		l.Published = []string{"3000"}
		l.Container.Neighbours = started(t,
			"{ingress: [{protocol: icmp}], egress: [{to: [{cidr: 172.25.0.0/24}], protocol: tcp}]}").Policy
		for line := range strings.SplitSeq(edits, "; ") {
			var err error
			l, _, err = edited(t, l, line)
			if err != nil {
				t.Fatal(err)
			}
		}
		again, _, err := edited(t, l, "set "+words(l))
		want := Compile(l, HostEnv{})
		if got := Compile(again, HostEnv{}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("after %s: got %v, %v; want %v", edits, got, err, want)
		}
	}
}

func TestWritersOfEntries(t *testing.T) {
	l := started(t, "a.test")
	l.Networks = []Part{{Name: "shop", Entries: started(t, "a.test b.test").Entries}}
	l, _, _ = edited(t, l, "allow c.test")
	l, _, _ = l.Edit(Change{Action: api.ListEnforce, Entries: started(t, "late.test").Entries})
	l, _, _ = edited(t, l, "learn")
	l, _, _ = l.Edit(Change{Action: api.ListEnforce, Entries: started(t, "d.test").Entries})
	want := "[{a.test start, network shop} {b.test network shop} {c.test operator} {d.test learning}]"
	if got := fmt.Sprint(throughRecord(t, l).Describe().Entries); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOnlyClosingEditsOutlastTheSameOnesOfANetwork(t *testing.T) {
	l := List{Networks: []Part{{Name: "shop", Mode: api.ListEnforce, Entries: started(t, "a.test !b.test").Entries}}}
	l, _, _ = edited(t, l, "allow a.test !b.test")
	l, _, _ = edited(t, l, "enforce")
	l.Networks = []Part{{Name: "shop", Mode: api.ListAudit}}
	if got := words(l) + " " + l.ActiveMode(); got != "!b.test enforce" {
		t.Errorf("got %s", got)
	}
}

func TestFirstListOfAContainerMeetsALaterNetwork(t *testing.T) {
	l, _, _ := edited(t, List{}, "allow a.test")
	l.Networks = []Part{{Name: "shop", Entries: started(t, "b.test localhost:80").Entries}}
	if got := words(l); got != "a.test localhost:80" {
		t.Errorf("got %s", got)
	}
}

func TestAPolicyLiftsOnlyAListThatWasThere(t *testing.T) {
	ingress := started(t, "{egressDefault: allow, ingress: [{from: [{cidr: 10.9.9.0/24}], protocol: all}]}").Policy
	listed := started(t, "a.test")
	for want, before := range map[string]List{"a.test enforce": {}, " ": listed} {
		l, _, err := before.Edit(Change{Action: api.ListSet, Policy: ingress})
		l = throughRecord(t, l)
		l.Part = listed.Part
		if got := words(l) + " " + l.ActiveMode(); err != nil || got != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
}

func TestFaultyListsOfARequest(t *testing.T) {
	for list, want := range map[endpoint.List]string{
		`{"entrys": ["a.test"]}`:           `has no key "entrys"`,
		`{"entries": ["a.test b.test"]}`:   "a.test b.test",
		`{"entries": ["a.test,b.test"]}`:   "a string of its own",
		`{"entries": "a.test"}`:            "entries: want an array",
		`{"mode": "open"}`:                 "want enforce, audit or learn",
		`{"entries": ["localhost:1-300"]}`: "at most 256",
		`{"published": ["x"]}`:             "published",

		`{"deny": ["a.test"]}`: `has no key "deny"`,

		`{"entries": [{"entry": "a.test"}], "allow": ["b.test"]}`: "differs from allow",
		`{"policy": {"deny": ["a.test"]}, "entries": ["b.test"]}`: "deny does not work here",

		`{"policy": {"egress": [{"to": "all"}]}}`: "egress[0]",
	} {
		if _, err := OfRequest(api.CreateRequest{List: list}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", list, err, want)
		}
	}
	for _, beside := range []endpoint.Policy{"", `{"ingress":[{"protocol":"icmp"}]}`} {
		l, err := OfRequest(api.CreateRequest{List: "{}", BasePolicy: beside})
		if err != nil || Compile(l, HostEnv{}).Spec.EgressDefault != policy.Reject {
			t.Errorf("an empty list beside %q is open: %+v, %v", beside, l, err)
		}
	}
}

func TestDoubtfulFiles(t *testing.T) {
	for text, want := range map[string]string{
		"ok.test,allow\nbad.test,deny\n":             "line 1",
		"ok.test\nbad.test, Blocked\n":               "line 2",
		"ok.test\nfalse;bad.test\n":                  "line 2",
		"ok.test\n\"bad.test\",\"deny\"\n":           "line 2",
		"ok.test\n'bad.test\n":                       "line 2",
		"ok.test\n\"\"\"\nbad.test\n\"\"\"\n":        "line 3",
		"db\nok.test, cache\ndeny\n":                 "cache:443 db:443 deny:443 ok.test",
		"## Blocked\n- bad.test\n":                   "read as: bad.test",
		"\"a.test\",\n'b.test'\n":                    "read as: a.test, b.test",
		"Domain,Status\nok.test\nbad.test,malware\n": "line 1",
		"db, ok.test\ncache, other.test\n":           "cache:443 db:443 ok.test other.test",
		"\"a.test,\nb.test\"\n":                      "read as: a.test, b.test",
		"a.test\"\nb.test\n":                         "read as: a.test, b.test",
		"ok.test\nwww.example .org\n":                "line 2",
		"host,last-seen\nbad.test,never\n":           "line 1",
		"db, url\nok.test\n":                         "db:443 ok.test url:443",
		"ok.test\nhttps://.a.test\n":                 "line 2",
		"example\n.com\n":                            "top-level domain",
		"ok.test\n.*.org\n":                          "line 2",
		"ok.test\n.\n":                               "line 2",
		"deny:\n- a.test\negressDefault: audit\n":    "!a.test []",
		"# mode: enforce\n":                          " []",
		"{\n \"deny\": [\n  \"a.test\"\n ],\n \"egressDefault\": \"audit\"\n}\n": "!a.test []",
		"a.test # it's ours\n[::2]:80\n!b.test":                                  "!b.test [::2]:80 a.test []",
	} {
		var in Input
		err := in.AddFile(allowlist.Options{}, "file", []byte(text))
		got := fmt.Sprintln(strings.Join(in.Entries.Words(), " "), in.Warnings)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.HasPrefix(want, "line") != (err != nil) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestAdditionsConfineNothingWithoutAList(t *testing.T) {
	l, _, err := edited(t, started(t, "a.test"), "allow b.test")
	if err != nil {
		t.Fatal(err)
	}
	l.Part = Part{}
	if r := Compile(l, HostEnv{}); r.Mode != "" || len(r.Spec.Egress) > 0 {
		t.Errorf("the rights are %+v", r)
	}
}
