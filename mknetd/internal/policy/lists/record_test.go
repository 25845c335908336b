package lists

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const deadRule = "{to: [{domain: x.test, address: '100::1'}], protocol: udp, ports: [{port: 53}]}"

func TestPoliciesOfARecord(t *testing.T) {
	const denied = "egress: [{to: [{domain: x.test, private: true}]}]"
	for _, c := range []struct{ keys, policy, denied string }{
		{"", "", ""},
		{"policy: {}", "egressDefault: allow", ""},
		{"policy: {PING, SITE}", "PING, SITE", ""},
		{"entries: ['!x.test']", "deny: [x.test]", denied},
		{"entries: ['!x.test'], policy: {}", "deny: [x.test], egressDefault: allow", denied},
		{"entries: ['!x.test'], mode: enforce", "egress: [" + deadRule + "], egressDefault: reject", denied},
		{"entries: ['!localhost'], mode: enforce", "deny: [localhost], egressDefault: reject", ""},
		{
			"entries: ['!192.0.2.1', '!x.test/icmp'], mode: enforce",
			"deny: [192.0.2.1, x.test/icmp], egressDefault: reject",
			"egress: [{to: [{cidr: 192.0.2.1/32}]}, {to: [{domain: x.test, private: true}], protocol: icmp}]",
		},
	} {
		r := Compile(stored(t, c.keys), HostEnv{})
		wantText(t, c.keys, r.PolicyText(), string(policyText(t, c.policy)))
		wantText(t, c.keys, r.DenialText(), string(policyText(t, c.denied)))
	}
}

func TestListsFromThePoliciesOfARecord(t *testing.T) {
	for _, c := range []struct{ base, own, want string }{
		{"SITE", "", "p.test"},
		{"SITE", "PING", "in/icmp"},
		{"SITE", "deny: [x.test]", "!x.test p.test"},
		{"deny: [y.test]", "deny: [x.test]", "!x.test !y.test"},
		{"deny: [y.test]", "SITE", "p.test"},
		{"", "egress: [" + deadRule + "]", "deny !x.test"},
		{"", "egress: [" + deadRule + "], egressDefault: audit", "audit !x.test"},
		{"", "egress: [" + deadRule + ", {protocol: icmp}]", "!x.test every address/icmp"},
	} {
		l, err := Of(endpoint.Endpoint{BasePolicy: policyText(t, c.base), Policy: policyText(t, c.own)})
		wantResult(t, c, rightsOf(l, HostEnv{}), err, c.want)
	}
	site := policyText(t, "SITE")
	l, err := Of(endpoint.Endpoint{BasePolicy: site, Policy: site})
	wantResult(t, "equal policies are no edit", l.Operator.IsZero(), err, "true")
	_, err = Of(endpoint.Endpoint{List: "["})
	wantResult(t, "a damaged list", "", err, "error: read the endpoint's list")
}

func TestListsOfRequests(t *testing.T) {
	for _, c := range []struct{ list, base, own, want string }{
		{"entries: [a.test]", "SITE, deny: [x.test]", "", "reject !x.test a.test p.test"},
		{"entries: [a.test]", "egressDefault: audit", "", "audit a.test"},
		{"entries: [a.test, 'localhost:80']", "", "SITE", "localhost:80 p.test"},
		{"mode: audit", "", "", "audit"},
		{"mode: open", "", "SITE", "error: the mode is"},
		{"operator: {entries: ['!x.test']}", "", "", "!x.test"},
		{"networks: [{name: shop}]", "", "", ""},
		{"mode: audit, allow: [a.test], published: ['80']", "", "", "audit -p80 a.test"},
		{"allow: [a.test]", "", "", `error: has no key "allow"`},
		{"mode: audit, alow: [a.test]", "", "", `error: has no key "alow"`},
		{"deny: x.test, policy: {deny: [x.test]}", "", "", "error: has only denials"},
	} {
		l, err := OfRequest(api.CreateRequest{
			List: endpoint.List(jsonOf(t, c.list)), BasePolicy: policyText(t, c.base), Policy: policyText(t, c.own),
		})
		wantResult(t, c, rightsOf(l, HostEnv{}), err, c.want)
	}
	_, err := OfRequest(api.CreateRequest{List: "{}", Policy: `{"egres":[]}`})
	wantResult(t, "a faulty policy", "", err, "error: egres")
}

func TestRequestsCarryTheirList(t *testing.T) {
	for keys, want := range map[string]string{
		"":               "",
		"policy: {SITE}": "p.test",
		"operator: {replaces: true, policy: {SITE}}":              "p.test",
		"mode: audit, policy: {PING}, operator: {policy: {SITE}}": "audit in/icmp p.test",
	} {
		l, err := OfRequest(stored(t, keys).AddTo(api.CreateRequest{}))
		wantResult(t, keys, rightsOf(l, HostEnv{}), err, want)
		wantText(t, keys, l.Base().IsZero(), fmt.Sprint(stored(t, keys).Base().IsZero()))
	}
}

func TestNetworksOfJobs(t *testing.T) {
	for network, want := range map[string]string{"run": "true false", "child": "true true", "shop": "false false"} {
		ep := endpoint.Endpoint{Gateway: child.Gateway}
		ep.Network = network
		wantText(t, network, fmt.Sprint(IsJob(ep), RelayAddress(ep) == child.Gateway), want)
	}
}

// An ADD must read a runtime's part as a PUT does.
func TestAddAgreesWithPut(t *testing.T) {
	show := func(l List, ports []string, limit *endpoint.Bandwidth, err error) string {
		if err != nil {
			return "refused"
		}
		text, _ := json.Marshal([]any{l.Describe(), ports, limit})
		return string(text)
	}
	for _, body := range []string{
		`{}`, `{"entries":["!x.test"]}`, `{"entries":["a.test"]}`, `{"mode":"none"}`, `{"mode":"audit"}`,
		`{"Mode":"none"}`, `{"mode":"enforce","mode":"none"}`, `{"entries":["!x.test"],"entries":[]}`,
		`{"entries":["a.test"],"published":["80"],"bandwidth":{"egressRate":8000000}}`,
		`{"published":["80"],"published":[]}`, `{"published":["80"],"Entries":[]}`, `{"bandwidth":{"egressRate":null}}`,
		`{"runtime":{"mode":"none"}}`, `{"runtime":{"Mode":"none"}}`, `{"runtime":null}`,
		`{"runtime":{"mode":"none","published":["80"],"bandwidth":{"egressRate":8000000}}}`,
	} {
		for _, base := range []endpoint.Policy{"", `{"egressDefault":"allow"}`, `{"egressDefault":"audit"}`} {
			before, err := OfRequest(api.CreateRequest{BasePolicy: base})
			wantResult(t, base, "", err, "")
			part, _, errRead := ReadRuntimePart([]byte(body))
			put, err := before.Stating(part)
			want := show(put, part.Published, part.Bandwidth, errors.Join(errRead, err))

			bodies := []string{body}
			if want != "refused" { // also the reply to a GET
				reply := put.Describe()
				reply.Runtime = put.Stated(endpoint.Endpoint{RuntimePorts: part.Published, Bandwidth: part.Bandwidth})
				text, _ := json.Marshal(reply)
				bodies = append(bodies, string(text))
			}
			for _, body := range bodies {
				req, errUnpack := Unpack(api.CreateRequest{List: endpoint.List(body), BasePolicy: base})
				added, err := OfRequest(req)
				got := show(added, req.Published, req.Bandwidth, errors.Join(errUnpack, err))
				wantText(t, body+" beside "+string(base), got, want)
			}
		}
	}
}

func TestAddKeepsTheOperatorsEditsOfAReply(t *testing.T) {
	const reply = `{"mode":"enforce","allow":["a.test"],"runtime":{"entries":["a.test","revoked.test"]}}`
	req, errUnpack := Unpack(api.CreateRequest{List: reply})
	l, err := OfRequest(req)
	wantResult(t, reply, rightsOf(l, HostEnv{}), errors.Join(errUnpack, err), "reject a.test")
}
