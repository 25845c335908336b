package policymodel

import (
	"encoding/json"
	"net/netip"
	"slices"
	"testing"

	"mknet/spec/policy"
)

const mixed = `{apiVersion: mknet/v1, kind: NetworkACL, metadata: {name: wall}, spec: {egress: [
  {priority: 9, action: allow, cidr: 10.0.0.0/30}, {priority: 5, action: deny, protocol: tcp, ports: [{port: 81}]}]}}
---
{apiVersion: mknet/v1, kind: SecurityGroup, metadata: {name: web}, spec: {ingress: [
  {protocol: tcp, ports: [{port: 80}]}, {from: [{securityGroupRef: {name: web}}]}]}}
---
{apiVersion: mknet/v1, kind: Attachment, metadata: {name: wall}, spec: {networkACLRef: {name: wall}, subnets: [10.0.0.2/31]}}
---
{apiVersion: mknet/v1, kind: Attachment, metadata: {name: web}, spec: {securityGroupRefs: [{name: web}], endpoints: [{name: web}]}}`

// The World and the Intervals of release 0.1 agree with the model.
func TestDeprecatedVerdicts(t *testing.T) {
	objects, err := policy.Parse([]byte(mixed))
	if err != nil {
		t.Fatal(err)
	}
	set, err := policy.NewSet(objects...)
	if err != nil {
		t.Fatal(err)
	}
	var ends []policy.Endpoint
	for i, name := range []string{"web", "web", "db", "db", "outside"} {
		ends = append(ends, policy.Endpoint{Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), Name: name})
	}
	model, old, acl := New(set, nil, ends[:4]...), policy.NewWorld(set, nil, ends[:4]...), set.NetworkACL("wall").Rules(policy.Egress)
	rulesAt := func(in policy.Intervals, n uint32) uint64 {
		i, _ := slices.BinarySearch(in.Starts, n+1)
		return in.Sets[in.Set[i-1]][0]
	}
	for _, from := range ends {
		for i, to := range ends {
			for _, p := range []Packet{{Protocol: 6, DestinationPort: 80}, {Protocol: 6, DestinationPort: 81}, {Protocol: 17, DestinationPort: 81}, {Protocol: 1}, {Unreadable: true}} {
				p.Source, p.Destination = from.Address, to.Address
				got := old.Explain(policy.Packet{Source: p.Source, Destination: p.Destination, Protocol: p.Protocol, DestinationPort: p.DestinationPort, Unreadable: p.Unreadable})
				if got.Allowed != model.Passes(p) {
					t.Errorf("%+v: got %+v", p, got)
				}
				bits := rulesAt(acl.Addresses(), uint32(10<<24+i+1)) & rulesAt(acl.Ports(), policy.PortKey(p.Protocol, p.DestinationPort))
				if first := Match(acl, to.Address, p.Protocol, p.DestinationPort, nil); bits&-bits != 1<<(first+1)>>1 {
					t.Errorf("%+v: the intervals have the rules %b, want rule %d first", p, bits, first)
				}
			}
		}
	}
}

func TestDecisionsOfBothReleasesAreRead(t *testing.T) {
	for _, text := range []string{
		`{"direction": "ingress", "steps": [{"reason": {"code": 306, "name": "no policy"}}]}`,
		`{"direction": 2, "steps": [{"reason": 312}]}`,
	} {
		var d policy.Decision
		if err := json.Unmarshal([]byte(text), &d); err != nil || d.Direction != policy.Ingress || d.Steps[0].Reason != policy.NotEnforced {
			t.Errorf("%s: got %+v, %v", text, d, err)
		}
	}
}
