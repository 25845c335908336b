//go:build upgrade

package upgrade

import (
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sample"
	"mknet/tests/lab/sites"
)

// Totals, limits and published ports outlast an upgrade, and so does the denial of a workload that has stopped.
func TestUpgradeOfUsage(t *testing.T) {
	const limit = "ingress=80mbit,egress=40mbit"
	c, today := newCDN(t)
	mknetd := func(args ...string) string { return netlab.Run(t, c.Daemon, append(args, "--config", c.Config)...) }
	entries := []string{netlab.InternetAddr + ":*", "*.wild.test", "gone.test", "db.test:5432/tcp"}
	list := node.Keys{"list": node.Keys{"entries": entries}}
	bootEdited := func(kind, name string) *node.Workload {
		w := c.BootWorkload(t, kind, name, list)
		mknetd("policy", "allow", name, "own.test", "raw.test:443/tcp")
		mknetd("policy", "revoke", name, "gone.test")
		mknetd("policy", "deny", name, "x.wild.test")
		return w
	}
	netlab.Must(t, c.Del(t, bootEdited("veth", "stopped").Endpoint))
	child := bootEdited("multikernel", "multikernel")
	mknetd("policy", "allow", "multikernel", "-p", "0.0.0.0:8080:80")
	netlab.ServeTCP(t, child.Namespace, ":80")
	totals := map[*node.Workload]api.Traffic{}
	for _, w := range []*node.Workload{bootEdited("veth", "veth"), child} {
		mknetd("bandwidth", w.Endpoint.ContainerID, limit)
		client, server := c.Connect(t, w)
		sites.Carry(t, client, server, make([]byte, 20000))
		sites.Carry(t, server, client, make([]byte, 30000))
		total, err := c.Client(t).Usage(t.Context(), w.Endpoint.Generation)
		netlab.Must(t, err)
		totals[w] = total
	}
	c.Stop(t)
	sample.Save(t, "-usage", c.Dir+"/state")

	c.Programs = today
	c.Start(t)
	for w, was := range totals {
		now, err := c.Client(t).Usage(t.Context(), w.Endpoint.Generation)
		if err != nil || now.SentBytes < max(was.SentBytes, 20000) || now.ReceivedBytes < max(was.ReceivedBytes, 30000) {
			t.Errorf("%s had the totals %+v, and has %+v: %v", w.Endpoint.ContainerID, was, now, err)
		}
		netlab.Contains(t, mknetd("bandwidth", w.Endpoint.ContainerID), "80mbit", "40mbit")
	}
	netlab.MustConnect(t, c.Internet, netlab.HostAddr+":8080")
	c.BootWorkload(t, "veth", "stopped", list)
	netlab.Contains(t, mknetd("policy", "show", "stopped"), "x.wild.test")
}
