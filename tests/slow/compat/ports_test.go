//go:build compat

package compat

import (
	"fmt"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Release 0.5 has published the ports of an internal network, and its rules have taken the clients of [::1].
func TestUpgradeCorrectsPublishedPorts(t *testing.T) {
	t.Setenv("CNI_PATH", filepath.Dir(netlab.Program(t, "portmap")))
	n := node.Prepare(t, node.DualPodPool)
	n.AddUplink6(t)
	t.Cleanup(func() {
		removePortmapChains(t)
		netlab.Shell(t, "ip6tables -t nat -F; ip6tables -t nat -X")
		n.AwaitRepair(t)
	})
	today := n.Daemon
	n.Daemon = programs(t, dockerRelease).Daemon
	n.Start(t)
	for i, internal := range []bool{true, false} {
		box := netlab.New(t)
		fields := fmt.Sprintf(`"NetworkID": "n%d", "EndpointID": "e%[1]d", "SandboxKey": %[2]q,
			"IPv4Data": [{"Pool": "172.25.%[1]d.0/24", "Gateway": "172.25.%[1]d.1/24"}],
			"IPv6Data": [{"Pool": "fd25:%[1]d::/64", "Gateway": "fd25:%[1]d::1/64"}],
			"Interface": {"Address": "172.25.%[1]d.2/24", "AddressIPv6": "fd25:%[1]d::2/64"},
			"Options": {"com.docker.network.internal": %[3]t,
				"com.docker.network.portmap": [{"Proto": 6, "Port": 80, "HostPort": 808%[1]d}]}`, i, box.Path(), internal)
		for _, method := range []string{"CreateNetwork", "CreateEndpoint", "Join"} {
			callDriver(t, method, fields)
		}
		defer callDriver(t, "DeleteEndpoint", fields)
		netlab.ServeTCP(t, box, ":80")
		netlab.MustConnect(t, n.Internet, netlab.At(netlab.HostAddr, 8080+i))
	}
	n.Stop(t)
	n.Daemon = today
	n.Start(t)
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try("sh", "-c", "! { iptables-save -t nat; ip6tables-save -t nat; } | grep CNI-DN-")
		return err
	})
	netlab.MustNotConnect(t, n.Internet, netlab.HostAddr+":8080")
	netlab.MustNotConnect(t, nil, "172.25.0.2:80")
	netlab.MustConnect(t, n.Internet, netlab.HostAddr+":8081")
	netlab.MustConnect(t, nil, "[::1]:8081")
	if found := n.Doctor(t, "health"); len(found) > 0 {
		t.Errorf("doctor reports %q", found)
	}
}
