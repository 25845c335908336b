package lists

import (
	"strings"
	"testing"

	"mknet/spec/api"
)

// Each step is an edit of the container, or of its network with "net". "copy" is `policy show | policy set`.
func TestEditsFollowTheirNetwork(t *testing.T) {
	for steps, want := range map[string]string{
		"copy; net revoke a.test":                           "b.test:80-82 localhost:80 enforce",
		"copy; net revoke b.test:81 localhost:80":           "a.test b.test:80 b.test:82 enforce",
		"copy; net set c.test":                              " enforce",
		"copy; net revoke a.test; net allow a.test/private": "a.test b.test:80-82 localhost:80 enforce",
		"net allow c.test; copy; net remove":                "a.test b.test:80-82 localhost:80 enforce",

		"allow a.test; net revoke a.test":                    "b.test:80-82 localhost:80 enforce",
		"revoke a.test; allow a.test; net revoke a.test":     "b.test:80-82 localhost:80 enforce",
		"set a.test c.test localhost:80; net set b.test":     "c.test enforce",
		"set a.test; net revoke a.test; allow a.test":        "a.test enforce",
		"set a.test; net set; net set a.test; revoke a.test": " enforce",
		"set a.test !x.test; net allow !x.test; net remove":  "!x.test a.test enforce",
		"net set a.test; net learn; copy; net enforce":       "a.test enforce",
		"net set a.test; net audit; audit; net enforce":      "a.test audit",
	} {
		network := started(t, "a.test b.test:80-82 localhost:80")
		var l List
		for step := range strings.SplitSeq(steps, "; ") {
			l = joined(l, network)
			var err error
			if edit, ofNetwork := strings.CutPrefix(step, "net "); ofNetwork {
				before := network
				network, _, err = edited(t, network, edit)
				l.Operator = l.Operator.Following(before, network)
			} else if step == "copy" {
				l, _, err = l.Edit(Change{Action: api.ListSet, Policy: new(Document(Compile(l, Place{}).Spec))})
			} else {
				l, _, err = edited(t, l, step)
			}
			if err != nil {
				t.Fatalf("%s: %v", steps, err)
			}
		}
		l = throughRecord(t, joined(l, network))
		if got := words(l) + " " + l.ActiveMode(); got != want {
			t.Errorf("%s: got %q, want %q", steps, got, want)
		}
	}
}

func joined(container, network List) List {
	container.Mode = network.ActiveMode()
	container.Networks = []Part{{Name: "shop", Entries: network.Held()}}
	return container
}

func TestWithdrawingTheLastRuleOpensNothing(t *testing.T) {
	before := started(t, "a.test")
	after := started(t, "b.test")
	own := started(t, "egress: [{to: [{domain: a.test}], protocol: tls, ports: [{port: 443}]}]").Policy
	l, _, err := joined(List{}, before).Edit(Change{Action: api.ListSet, Policy: own})
	l.Operator = l.Operator.Following(before, after)
	if got := Compile(joined(l, after), Place{}).PolicyText(); err != nil || got != `{"egressDefault":"reject"}` {
		t.Errorf("got %s, %v", got, err)
	}
}
