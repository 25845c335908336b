package lists

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"mknet/internal/text/textfile"
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// shorthand has the rules that the tables of lists and policies name.
var shorthand = strings.NewReplacer(
	"PING", "ingress: [{protocol: icmp}]",
	"SITE", "egress: [{to: [{domain: p.test}], protocol: tls, ports: [{port: 443}]}]",
	"WIDE", "egress: [{to: [{domain: w.test}], protocol: all}]",
	"NEIGHBOURS", "container: {neighbours: {ingress: [{protocol: udp}], "+
		"egress: [{to: [{cidr: 172.25.0.0/24}], protocol: tcp, ports: [{port: 22}]}]}}",
)

// jsonOf converts the keys of a YAML mapping.
func jsonOf(t *testing.T, keys string) string {
	t.Helper()
	document, errRead := textfile.ReadOne([]byte("{" + shorthand.Replace(keys) + "}"))
	text, errJSON := json.Marshal(document.Value)
	if err := errors.Join(errRead, errJSON); err != nil {
		t.Fatal(keys, err)
	}
	return string(text)
}

// stored reads the keys of a stored list.
func stored(t *testing.T, keys string) List {
	t.Helper()
	var r requested
	if err := decodeStrictly([]byte(jsonOf(t, keys)), &r); err != nil {
		t.Fatal(keys, err)
	}
	return r.List
}

// policyText returns a policy as a record has it. Without keys there is none.
func policyText(t *testing.T, keys string) endpoint.Policy {
	t.Helper()
	if keys == "" {
		return ""
	}
	own, err := policy.ParseOwn([]byte(jsonOf(t, keys)))
	if err != nil {
		t.Fatal(keys, err)
	}
	return Text(own.Spec)
}

// changeOf reads "ACTION ENTRY... -pPORT... | POLICY".
func changeOf(t *testing.T, line string) Change {
	t.Helper()
	line, keys, _ := strings.Cut(line, " | ")
	fields := strings.Fields(line)
	c := Change{Action: fields[0]}
	var in Input
	var err error
	for _, word := range fields[1:] {
		if port, isPort := strings.CutPrefix(word, "-p"); isPort {
			c.Published = append(c.Published, port)
		} else {
			err = errors.Join(err, in.Add(allowlist.Options{Host: true}, word))
		}
	}
	if keys != "" {
		err = errors.Join(err, in.addPolicy(jsonOf(t, keys)))
	}
	if err != nil {
		t.Fatal(line, err)
	}
	c.Entries = in.Entries
	c.Policy = in.Policy
	return c
}

// rightsOf spells the default for egress, and then in sorted order all that a list opens and denies.
func rightsOf(l List, at HostEnv) string {
	r := Compile(l, at)
	all := allowlist.Set{HostPorts: r.Ports.Localhost, Denials: r.Denials}.Words()
	for _, g := range allowlist.Grants(r.Spec.Egress...) {
		word := g.String()
		if g.Peer.Address.IsValid() {
			word += "=" + g.Peer.Address.String()
		}
		all = append(all, word)
	}
	for _, rule := range r.Spec.Ingress {
		word := "in/" + rule.Protocol.String()
		for _, ports := range rule.Ports {
			word += fmt.Sprint(":", ports.From)
		}
		all = append(all, word)
	}
	for _, port := range r.Ports.Published {
		all = append(all, "-p"+port)
	}
	slices.Sort(all)
	return strings.TrimSpace(string(r.Spec.EgressDefault) + " " + strings.Join(all, " "))
}

// wantText compares the printed form of a value.
func wantText(t *testing.T, what, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("%v:\ngot  %v\nwant %s", what, got, want)
	}
}

// wantResult is wantText for a call that may fail. Then want is "error: " and a part of the message.
func wantResult(t *testing.T, what, got any, err error, want string) {
	t.Helper()
	cause, fails := strings.CutPrefix(want, "error: ")
	if err == nil {
		wantText(t, what, got, want)
	} else if !fails || !strings.Contains(err.Error(), cause) {
		t.Errorf("%v:\ngot  error: %v\nwant %s", what, err, want)
	}
}

func numbered(n int, format string) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf(format, i+1))
	}
	return all
}
