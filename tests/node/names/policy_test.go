package names

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func onlyName(domain string) endpoint.Policy {
	return endpoint.Policy(`{"egress":[{"to":[{"domain":"` + domain + `"}],"protocol":"all"}],"egressDefault":"reject"}`)
}

// hasOnly fails unless the box reaches one name's address, and cannot resolve the other name.
func (b *box) hasOnly(allowed, address, denied string) {
	b.t.Helper()
	b.gets(dns.RCodeNameError, denied)
	b.resolves(allowed)
	b.reaches(80, address)
	b.isRefused(80, "203.0.113.99")
}

func TestFailedSetKeepsTheEarlierPolicy(t *testing.T) {
	l := newLab(t)
	l.set("old.test", "203.0.113.1")
	l.set("new.test", "203.0.113.2")
	b := &box{Namespace: netlab.New(t), t: t, lab: l}
	b.ep = l.AddPod(t, b.Name, b.Namespace, map[string]any{"runtimeConfig": map[string]any{"policy": json.RawMessage(onlyName("old.test"))}})
	gen := b.ep.Generation
	unchanged := func() {
		t.Helper()
		if ep := l.Endpoint(t, gen); ep.Policy != onlyName("old.test") || len(ep.Needs) != 1 {
			t.Errorf("the record has %s and needs %q", ep.Policy, ep.Needs)
		}
		b.hasOnly("old.test", "203.0.113.1", "new.test")
	}
	changesFail := func(why string) {
		t.Helper()
		_, set := l.Client(t).SetEndpointPolicy(t.Context(), gen, onlyName("new.test"))
		unchanged()
		_, remove := l.Client(t).RemoveEndpointPolicy(t.Context(), gen)
		unchanged()
		for _, err := range []error{set, remove} {
			if api.CodeOf(err) != api.Unavailable || !strings.Contains(err.Error(), why) {
				t.Errorf("got %v, want %q", err, why)
			}
		}
	}
	unchanged()

	record := l.Dir + "/state/endpoints/" + gen.String() + ".json"
	netlab.Must(t, errors.Join(os.Rename(record, l.Dir+"/record"), os.Mkdir(record, 0o700)))
	changesFail("records cannot be written")
	netlab.Must(t, errors.Join(os.Remove(record), os.Rename(l.Dir+"/record", record)))

	// The kernel refuses writes to a frozen map. The next mknetd makes a new one.
	points, err := ebpf.LoadPinnedMap(pinned(t, "policy_points")[0], nil)
	netlab.Must(t, err)
	netlab.Must(t, errors.Join(points.Freeze(), points.Close()))
	changesFail("the policy is not set")
	l.Kill(t)
	l.Start(t)
	unchanged()

	b.allow(to("new.test", 80))
	b.hasOnly("new.test", "203.0.113.2", "old.test")
	l.DoctorSilent(t)
}

func TestNamesInDocuments(t *testing.T) {
	l := newLab(t)
	l.set("group.test", "203.0.113.1")
	l.set("own.test", "203.0.113.2")
	apply := func(kind, name, spec string) {
		file := l.Dir + "/document.yaml"
		netlab.Must(t, os.WriteFile(file, []byte("{apiVersion: mknet.internal/v1, kind: "+kind+", metadata: {name: "+name+"}, spec: "+spec+"}"), 0o600))
		netlab.Run(t, l.Daemon, "policy", "apply", "-f", file, "--config", l.Config)
	}
	earlier := l.box(t)
	apply("SecurityGroup", "boxes", string(onlyName("group.test")))
	apply("Attachment", "boxes", `{securityGroupRefs: [{name: boxes}], endpoints: [{name: "*"}]}`)
	earlier.hasOnly("group.test", "203.0.113.1", "own.test")

	b := l.box(t)
	b.isRefused(80, "203.0.113.1") // although both have the same tables
	b.hasOnly("group.test", "203.0.113.1", "own.test")
	b.allow(to("own.test", 80))
	b.resolves("own.test")
	b.reaches(80, "203.0.113.1", "203.0.113.2")
	earlier.gets(dns.RCodeNameError, "own.test")

	// An ACL binds both the address of a name and the query.
	apply("NetworkACL", "admin", `{egress: [{priority: 1, action: deny, cidr: 203.0.113.2/32}, {priority: 2, action: allow}]}`)
	apply("Attachment", "admin", "{networkACLRef: {name: admin}, pools: [pods]}")
	b.resolves("own.test")
	b.isRefused(80, "203.0.113.2")
	b.dial("tcp", "203.0.113.1:53").Close()
	b.isRefused(53, "203.0.113.2")
	l.DoctorSilent(t)
}
