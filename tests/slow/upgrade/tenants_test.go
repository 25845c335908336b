//go:build upgrade

package upgrade

import (
	"encoding/json"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sample"
	"mknet/tests/lab/sites"
)

// A runtime's part and an operator's edits stay apart in an upgrade. A parked child, a revoked rule and the final
// totals of a deleted endpoint also outlast it.
func TestUpgradeOfTenants(t *testing.T) {
	c, today := newCDN(t)
	mknetd := func(args ...string) string { return netlab.Run(t, c.Daemon, append(args, "--config", c.Config)...) }
	put := func(w *node.Workload, part api.RuntimePart) {
		_, err := c.Client(t).SetRuntimePart(t.Context(), w.Endpoint.Generation, part)
		netlab.Must(t, err)
	}

	tenant := c.BootWorkload(t, "multikernel", "tenant", node.Keys{"list": node.Keys{"entries": []string{"first.test"}}})
	put(tenant, api.RuntimePart{
		Entries:   []string{"*.wild.test", "!y.wild.test", "gone.test", "raw.test:443/tcp"},
		Published: []string{"0.0.0.0:8080:80", "0.0.0.0:8081:80"},
		Bandwidth: &endpoint.Bandwidth{EgressRate: 10_000_000},
	})
	mknetd("policy", "allow", "tenant", "own.test", "-p", "0.0.0.0:8082:80")
	mknetd("policy", "revoke", "tenant", "gone.test", "-p", "0.0.0.0:8081:80")
	mknetd("policy", "deny", "tenant", "x.wild.test")
	mknetd("bandwidth", "tenant", "egress=40mbit")
	netlab.ServeTCP(t, tenant.Namespace, ":80")

	parked := c.BootWorkload(t, "multikernel", "parked", nil)
	parked.Stop()

	const egress = `"egress": [{"protocol": "tcp"}]`
	withSSH := node.Keys{"policy": json.RawMessage(`{"ingress": [{"protocol": "tcp", "ports": [{"port": 22}]}], ` +
		egress + `}`)}
	deleted := c.BootWorkload(t, "veth", "deleted", withSSH)
	client, server := c.Connect(t, deleted)
	sites.Carry(t, client, server, make([]byte, 20000))
	sites.Carry(t, server, client, make([]byte, 30000))
	c.Confine(t, "deleted", "{"+egress+"}")
	netlab.Must(t, c.Del(t, deleted.Endpoint))
	bill, err := c.Client(t).Usage(t.Context(), deleted.Endpoint.Generation)
	netlab.Must(t, err)
	c.Stop(t)
	sample.Save(t, "-tenants", c.Dir+"/state")

	c.Programs = today
	c.Start(t)
	now, err := c.Client(t).Usage(t.Context(), deleted.Endpoint.Generation)
	if err != nil || now != bill || now.SentBytes < 20000 {
		t.Errorf("the final totals were %+v, and are %+v: %v", bill, now, err)
	}
	names := endpoint.Sandbox{ID: "sandbox-parked-eth0", Generation: "1"}
	if ep := c.Endpoint(t, parked.Endpoint.Generation); !ep.Parked || ep.ParkedSandbox != names {
		t.Errorf("the child must stay parked under its names: %+v", ep)
	}
	again := c.BootWorkload(t, "veth", "deleted", withSSH)
	unedited := c.BootWorkload(t, "veth", "unedited", withSSH)
	netlab.MustConnect(t, again.Namespace, netlab.ServeTCP(t, unedited.Namespace, unedited.Addr()+":22"))
	netlab.MustNotConnect(t, unedited.Namespace, netlab.ServeTCP(t, again.Namespace, again.Addr()+":22"))

	c.WantTrace(t, "tenant", "raw.test:443", "tenant may reach raw.test:443")
	netlab.MustConnect(t, c.Internet, netlab.HostAddr+":8080")
	put(tenant, api.RuntimePart{Entries: []string{"next.test", "gone.test"}, Published: []string{"0.0.0.0:8081:80"}})
	netlab.MustNotConnect(t, c.Internet, netlab.HostAddr+":8080")
	netlab.MustNotConnect(t, c.Internet, netlab.HostAddr+":8081")
	netlab.MustConnect(t, c.Internet, netlab.HostAddr+":8082")
	netlab.Contains(t, mknetd("bandwidth", "tenant"), "40mbit")
	for _, site := range []string{"next.test:443", "own.test:443"} {
		c.WantTrace(t, "tenant", site, "tenant may reach "+site)
	}
	for _, site := range []string{"gone.test:443", "raw.test:443"} {
		c.WantTrace(t, "tenant", site, "no: ")
	}
	netlab.Contains(t, mknetd("policy", "show", "tenant"), "x.wild.test")
}
