package names

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

var (
	someEntries = strings.Fields("a.test:80 .b.test:80-81 *.b.test c.test:81/private a.test/icmp 203.0.113.9:80 db:80")
	someDenials = strings.Fields("a.test x.b.test b.test:81 203.0.113.9 *.b.test:443/tcp [2001:db8::]/32:25")
	someIngress = []string{"{protocol: tcp, ports: [{port: 22}]}", "{from: [{cidr: 192.0.2.0/24}]}"}
	someEgress  = []string{
		"{to: [{cidr: 0.0.0.0/0}, {cidr: '::/0'}]}",
		"{to: [{domain: a.test}], protocol: tcp}",
		"{to: [{domain: b.test}, {cidr: 203.0.113.9/32}]}",
		"{to: [{cidr: 224.0.0.0/4}], protocol: udp}",
		"{to: [{domain: c.test, address: 203.0.113.8}], protocol: tcp, ports: [{port: 80}]}",
	}
	probedSites = [][2]string{
		{"a.test", "203.0.113.1"},
		{"b.test", "203.0.113.2"},
		{"x.b.test", "203.0.113.3"},
		{"c.test", "10.200.0.4"},
		{"c.test", "203.0.113.8"},
		{"other.test", "203.0.113.9"},
	}
)

// Each printed form must give a new endpoint the rights of its source. MKNET_SEED=7 tries other lists.
func TestPrintedFormsGiveEqualRights(t *testing.T) {
	l := newLab(t)
	for _, site := range slices.Backward(probedSites) {
		l.set(site[0], site[1])
	}
	seed, _ := strconv.ParseUint(os.Getenv("MKNET_SEED"), 10, 64) // 0 without it
	random := rand.New(rand.NewPCG(seed, 0))
	histories := [][]string{{"deny a.test"}, {"set {}"}, {"set {ingress: [{protocol: all}], egressDefault: reject}"}}
	histories = append(histories, []string{"set egress: [{protocol: tcp}]", "allow a.test:53/udp", "deny b.test"})
	for range 9 {
		histories = append(histories, someHistory(random))
	}
	for i, history := range histories {
		l.Run(t, strconv.Itoa(i), func(t *testing.T) {
			t.Logf("%q", history)
			source := l.box(t)
			for _, step := range history {
				source.play(step)
			}
			source.wantEqualCopies()
		})
	}
}

func someHistory(random *rand.Rand) (steps []string) {
	some := func(all []string, least int) (picked []string) {
		for _, i := range random.Perm(len(all))[:least+random.IntN(3-least)] {
			picked = append(picked, all[i])
		}
		return picked
	}
	rules := fmt.Sprintf("set {ingress: [%s], egress: [%s], egressDefault: reject}",
		strings.Join(some(someIngress, 0), ", "), strings.Join(some(someEgress, 0), ", "))
	starts := []string{rules, rules, "set ingress: [" + someIngress[0] + "]", "enforce"}
	steps = append(steps, starts[random.IntN(len(starts))])
	for range 1 + random.IntN(3) {
		entries := strings.Join(some(someEntries, 1), ", ")
		denial := "deny " + strings.Join(some(someDenials, 1), ", ")
		next := []string{"allow " + entries, "allow " + entries, "set " + entries, denial, denial, "audit"}
		steps = append(steps, next[random.IntN(len(next))])
	}
	return steps
}

// play makes one edit. Only a policy may change the ingress rules.
func (b *box) play(step string) {
	before := b.ingress()
	switch action, text, _ := strings.Cut(step, " "); {
	case action == "set":
		b.edit(action, "-f", netlab.WriteFile(b.t, text))
	case text == "":
		b.edit(action)
	default:
		b.edit(action, text)
	}
	if after := b.ingress(); before != "no group" && after != before {
		b.t.Errorf("%s has changed the ingress rules from %s to %s", step, before, after)
	}
}

func (b *box) ingress() string {
	own, err := policy.ParseOwn([]byte(b.lab.Endpoint(b.t, b.ep.Generation).Policy))
	if err != nil {
		return "no group"
	}
	return fmt.Sprint(own.Spec.Ingress)
}

// rights has the ingress rules, and the outcome of real lookups and connections.
func (b *box) rights() string {
	found := []string{b.ingress()}
	for _, site := range probedSites {
		conn := b.dial("udp", server)
		replies, err := netlab.AskDNS(conn, queryA(site[0]))
		if err == nil && len(replies[0].Answers) > 0 {
			found = append(found, site[0])
		}
		for _, address := range []string{netlab.At(site[1], 80), netlab.At(site[1], 81)} {
			if conn, err := b.tryDial("tcp", address); err == nil && echoes(conn) == nil {
				found = append(found, address)
			}
		}
	}
	return strings.Join(found, " ")
}

// printedForm is one output, with the CNI key that takes it, if it is JSON.
type printedForm struct {
	text, key string
	isList    bool
}

func (b *box) printedForms(list api.List) map[string]printedForm {
	show := func(form string) string {
		return netlab.Output(b.t, b.lab.Daemon, "policy", "show", "--config", b.lab.Config, b.Name, "-o", form)
	}
	own, err := b.lab.Client(b.t).EndpointPolicy(b.t.Context(), b.ep.Generation)
	netlab.Must(b.t, err)
	described, err := json.Marshal(list)
	netlab.Must(b.t, err)
	listKey := "list"
	if strings.HasPrefix(string(own), `{"deny"`) { // the key refuses it, because a list closes ingress
		listKey = ""
	}
	return map[string]printedForm{
		"show":         {text: show("yaml")},
		"show -o json": {text: show("json"), key: "policy"},
		"show -o list": {text: show("list"), isList: true},
		"GET policy":   {text: string(own), key: "policy"},
		"GET endpoint": {text: string(b.lab.Endpoint(b.t, b.ep.Generation).Policy), key: "policy"},
		"GET list":     {text: string(described), key: listKey, isList: true},
	}
}

func (b *box) wantEqualCopies() {
	t := b.t
	l := b.lab
	list, err := l.Client(t).EndpointList(t.Context(), b.ep.Generation)
	netlab.Must(t, err)
	forms := b.printedForms(list)
	want := b.rights()
	target := l.box(t)
	for name, form := range forms {
		compare := func(way string, other *box, said string) {
			if form.isList && list.Mode == api.ListAudit && way != "CNI" {
				netlab.Contains(t, said, "run mknetd policy audit")
				other.edit("audit")
			}
			if got := other.rights(); got != want {
				t.Errorf("%s through %s:\n%s\ngot  %s\nwant %s", name, way, form.text, got, want)
			}
			_, err := l.Client(t).RemoveEndpointPolicy(t.Context(), other.ep.Generation)
			netlab.Must(t, err)
		}
		file := netlab.WriteFile(t, form.text)
		compare("set", target, target.edit("set", "-f", file))
		compare("PUT", target, netlab.Run(t, "curl", "-sS", "--fail-with-body", "--unix-socket", l.Socket, "-X", "PUT",
			"-H", "Content-Type: application/json", "--data-binary", "@"+file,
			"http://mknetd/v1/endpoints/"+target.ep.Generation.String()+"/policy"))
		if form.key != "" {
			fresh := &box{Namespace: netlab.New(t), t: t, lab: l}
			fresh.ep = l.AddPod(t, fresh.Name, fresh.Namespace, node.Keys{form.key: json.RawMessage(form.text)})
			compare("CNI", fresh, "")
		}
	}
}
