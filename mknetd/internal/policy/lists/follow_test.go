package lists

import (
	"strings"
	"testing"

	"mknet/spec/allowlist"
	"mknet/spec/api"
)

// Each step is an edit of the container, or of its network with "net". "copy" is `policy show | policy set`.
func TestEditsFollowTheirNetwork(t *testing.T) {
	for steps, want := range map[string]string{
		"copy; net revoke a.test":                           "b.test:80 b.test:81-82 localhost:80 enforce",
		"copy; net revoke b.test:81 localhost:80":           "a.test b.test:80 b.test:82 enforce",
		"copy; net set c.test":                              " enforce",
		"copy; net revoke a.test; net allow a.test/private": "a.test b.test:80 b.test:81-82 localhost:80 enforce",
		"net allow c.test; copy; net remove":                "a.test b.test:80 b.test:81-82 localhost:80 enforce",

		"allow a.test; net revoke a.test":                    "b.test:80 b.test:81-82 localhost:80 enforce",
		"revoke a.test; allow a.test; net revoke a.test":     "b.test:80 b.test:81-82 localhost:80 enforce",
		"set a.test c.test localhost:80; net set b.test":     "c.test enforce",
		"set a.test; net revoke a.test; allow a.test":        "a.test enforce",
		"set a.test; net set; net set a.test; revoke a.test": " enforce",
		"set a.test !x.test; net allow !x.test; net remove":  "!x.test a.test enforce",
		"net set a.test; net learn; copy; net enforce":       "a.test enforce",
		"net set a.test; net audit; audit; net enforce":      "a.test audit",

		"copy; net set *.test":                                       "a.test enforce",
		"copy; net set *.test; net set c.test":                       " enforce",
		"net set a.test/private; copy; net set a.test":               "a.test enforce",
		"net set a.test/tcp; copy; net set a.test":                   "a.test enforce",
		"net set *.corp.test; copy; net set x.corp.test":             "x.corp.test enforce",
		"net set; allow c.test; net allow c.test; net set":           "c.test enforce",
		"net set; allow c.test; net allow c.test; net revoke c.test": " enforce",
		"net set; net learn; copy; net audit; net enforce":           " enforce",
		"allow a.test; net set":                                      " enforce",
		"net set *; allow c.test; net revoke *":                      "c.test enforce",
		"net set *.test; copy; net set a.test; revoke a.test":        " enforce",
	} {
		network := started(t, "a.test b.test:80-82 localhost:80")
		at := HostEnv{Hosts: allowlist.NewHosts("192.0.2.7 h.corp.test")}
		var l List
		for step := range strings.SplitSeq(steps, "; ") {
			l = joined(l, network)
			var err error
			if edit, ofNetwork := strings.CutPrefix(step, "net "); ofNetwork {
				before := network
				network, _, err = edited(t, network, edit)
				l.Operator = l.Operator.Following(NetworkChange{before, network, strings.HasPrefix(edit, "revoke")})
			} else if step == "copy" {
				l, _, err = l.Edit(Change{Action: api.ListSet, Policy: new(Document(Compile(l, at).Spec))})
			} else {
				l, _, err = edited(t, l, step)
			}
			if err != nil {
				t.Fatalf("%s: %v", steps, err)
			}
		}
		l = throughRecord(t, joined(l, network))
		if got := words(l) + " " + l.ActiveMode() + string(l.Describe().Policy); got != want {
			t.Errorf("%s: got %q, want %q", steps, got, want)
		}
	}
}

func joined(container, network List) List {
	container.Mode = network.ActiveMode()
	container.Networks = []Part{{Name: "shop", Entries: network.Held()}}
	container.Container.Neighbours = &Document{}
	return container
}

func TestCopiedPolicyGoesOnLearning(t *testing.T) {
	l := joined(List{}, List{Part: Part{Mode: api.ListLearn}})
	l, _, err := l.Edit(Change{Action: api.ListSet, Policy: started(t, "egressDefault: audit").Policy})
	if err != nil || l.ActiveMode() != api.ListLearn {
		t.Errorf("got the mode %q, %v", l.ActiveMode(), err)
	}
}

func TestWithdrawingTheLastRuleOpensNothing(t *testing.T) {
	before := started(t, "a.test")
	after := started(t, "b.test")
	own := started(t, "egress: [{to: [{domain: a.test}], protocol: tls, ports: [{port: 443}]}]").Policy
	l, _, err := joined(List{}, before).Edit(Change{Action: api.ListSet, Policy: own})
	l.Operator = l.Operator.Following(NetworkChange{Before: before, After: after})
	if got := Compile(joined(l, after), HostEnv{}).PolicyText(); err != nil || got != `{"egressDefault":"reject"}` {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestWhatAChangeOfTheNetworkLeavesOfTheEdits(t *testing.T) {
	const listed = "mode: enforce, entries: [a.test]"
	const auditing = "replaces: true, policy: {egressDefault: audit}"
	const keeping = "replaces: true, keepsEgress: true, "
	const own = "entries: [a.test]"
	const shared = "shared: {entries: [a.test]}"
	for _, c := range []struct{ before, after, edits, want string }{
		{listed, "", own, own},
		{listed, "mode: enforce", own, shared},
		{listed, "mode: enforce", "learned: [a.test]", shared},
		{listed, "mode: enforce", "replaces: true, learned: [a.test]", "replaces: true, " + shared},
		{listed, "mode: enforce", "replaces: true, " + own, "replaces: true, mode: enforce, " + shared},
		{listed, "mode: enforce", keeping + own, keeping + shared},
		{listed, "mode: enforce", auditing + ", " + own, auditing + ", " + shared},
		{"mode: learn", "mode: audit", auditing, auditing},
		{"mode: learn", listed, auditing, "replaces: true, policy: {egressDefault: reject}, " + shared},
		{"mode: learn", listed, "replaces: true", "replaces: true"},
	} {
		l := stored(t, "operator: {"+c.edits+"}")
		for range 2 {
			l.Operator = l.Operator.Following(NetworkChange{stored(t, c.before), stored(t, c.after), true})
			if !l.Operator.Equal(stored(t, "operator: {"+c.want+"}").Operator) {
				t.Errorf("%v: got %s", c, l.Encode())
			}
		}
	}
}
