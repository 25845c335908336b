//go:build compat

package compat

import (
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Release 0.7 has put its jumps to published ports before the operator's rules. Release 0.6 has used portmap.
func TestUpgradeMovesThePortJumps(t *testing.T) {
	for _, release := range []string{"60a13d6f", "616c9063"} {
		t.Run(release, func(t *testing.T) { upgradeMovesThePortJumps(t, release) })
	}
}

func upgradeMovesThePortJumps(t *testing.T, release string) {
	t.Setenv("CNI_PATH", filepath.Dir(netlab.Program(t, "portmap")))
	n := node.Prepare(t, node.PodPool)
	const rules = `iptables -t nat $op PREROUTING -p tcp --dport 8081 -j RETURN
		iptables $op INPUT -p tcp --dport 8081 -j REJECT
		iptables $op INPUT -p udp --dport 8080 -j REJECT` // so no relay hides a missing jump
	netlab.Shell(t, "op=-A; "+rules)
	t.Cleanup(func() {
		netlab.Shell(t, "op=-D; "+rules)
		node.PurgeReference(t)
		n.AwaitRepair(t)
	})
	today := n.Daemon
	n.Daemon = programs(t, release).Daemon
	n.Start(t)
	const fields = `"NetworkID": "n", "EndpointID": "e", "Interface": {"Address": "172.25.0.2/24"},
		"IPv4Data": [{"Pool": "172.25.0.0/24", "Gateway": "172.25.0.1/24"}],
		"Options": {"com.docker.network.portmap": [{"Proto": 17, "Port": 80, "HostPort": 8080},
			{"Proto": 6, "Port": 80, "HostPort": 8080}, {"Proto": 6, "Port": 81, "HostPort": 8081}]}`
	box := netlab.New(t)
	node.CallDriver(t, "CreateNetwork", fields)
	node.CallDriver(t, "CreateEndpoint", fields)
	node.JoinDriver(t, box, fields)
	defer node.CallDriver(t, "DeleteEndpoint", fields)
	netlab.ServeTCP(t, box, ":81")

	flows := netlab.NewFlows(t)
	flows.AllowPublished("the open port", n.Internet, box, netlab.HostAddr+":8080", "172.25.0.2:80")
	flows.Wait()
	n.Stop(t)
	n.Daemon = today
	n.Start(t)
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try("sh", "-c", "! iptables-save -t nat | grep CNI-DN-")
		return err
	})
	flows.Wait()
	flows.Stop()
	netlab.MustNotConnect(t, n.Internet, netlab.HostAddr+":8081")
	netlab.MustConnect(t, nil, netlab.HostAddr+":8081")
}
