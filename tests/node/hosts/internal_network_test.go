package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// container is the only one of the network 172.25.NUMBER.0/24. It publishes its port 80 as 8080 + NUMBER.
type container struct {
	*netlab.Namespace
	number   int
	internal bool
}

// dockerCalls makes the network at once, and returns the calls that start the container.
func (c container) dockerCalls(t *testing.T, _ *node.Node) (start func()) {
	subnet := fmt.Sprintf(`"NetworkID": "n%d", "IPv4Data": [{"Pool": "172.25.%[1]d.0/24", "Gateway": "172.25.%[1]d.1/24"}]`,
		c.number)
	node.CallDriver(t, "CreateNetwork",
		fmt.Sprintf(`%s, "Options": {"com.docker.network.internal": %t}`, subnet, c.internal))
	member := fmt.Sprintf(`"NetworkID": "n%d", "EndpointID": "e%[1]d", "Interface": {"Address": "172.25.%[1]d.2/24"},
		"Options": {"com.docker.network.portmap": [{"Proto": 6, "Port": 80, "HostPort": 808%[1]d}]}`, c.number)
	return func() {
		node.CallDriver(t, "CreateEndpoint", member)
		t.Cleanup(func() { node.CallDriver(t, "DeleteEndpoint", member) })
		node.JoinDriver(t, c.Namespace, member)
	}
}

// podmanCalls is like dockerCalls. podman sends the network with each call of its plugin.
func (c container) podmanCalls(t *testing.T, n *node.Node) (start func()) {
	input := fmt.Sprintf(`{"container_id": "c%d", "container_name": "c%[1]d",
		"port_mappings": [{"host_port": 808%[1]d, "container_port": 80, "protocol": "tcp", "range": 1}],
		"network": {"name": "n%[1]d", "id": "n%[1]d", "internal": %[2]t,
			"subnets": [{"subnet": "172.25.%[1]d.0/24", "gateway": "172.25.%[1]d.1"}]},
		"network_options": {"interface_name": "eth0", "static_ips": ["172.25.%[1]d.2"]}}`, c.number, c.internal)
	plugin := t.TempDir() + "/mknet"
	netlab.Must(t, os.Symlink(n.Daemon, plugin))
	call := func(verb string) {
		cmd := exec.Command(plugin, verb, c.Path())
		cmd.Stdin = strings.NewReader(input)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", verb, err, out)
		}
	}
	return func() {
		call("setup")
		t.Cleanup(func() { call("teardown") })
	}
}

// The open network of each engine shows that the closed ways would work.
func TestInternalNetworksStayClosed(t *testing.T) {
	n := node.New(t)
	t.Cleanup(func() {
		node.PurgeReference(t)
		n.AwaitRepair(t)
	})
	var all []container
	var starts []func()
	for _, calls := range []func(container, *testing.T, *node.Node) func(){container.dockerCalls, container.podmanCalls} {
		for _, internal := range []bool{true, false} {
			c := container{Namespace: netlab.New(t), number: len(all), internal: internal}
			all = append(all, c)
			starts = append(starts, calls(c, t, n))
		}
	}
	n.Stop(t) // Docker names a network's options only once
	n.Start(t)
	site := netlab.At(netlab.InternetAddr, 80)
	netlab.ServeTCP(t, n.Internet, site)
	for i, c := range all {
		starts[i]()
		netlab.ServeTCP(t, c.Namespace, ":80")
		check := netlab.MustConnect
		if c.internal {
			check = netlab.MustNotConnect
			// A hostile container sets its own routes.
			c.Run(t, "ip", "route", "replace", "default", "via", fmt.Sprintf("172.25.%d.1", c.number))
		}
		check(t, c.Namespace, site)
		check(t, n.Internet, netlab.At(netlab.HostAddr, 8080+c.number))
	}
	// No DNAT rule leads to an internal network, so only its link shows the guard against a foreign one.
	for _, ep := range n.List(t) {
		c := all[ep.Address.As4()[2]]
		if ep.NoDNAT != c.internal {
			t.Errorf("%s: internal is %t, but noDNAT is %t", ep.Address, c.internal, ep.NoDNAT)
		}
	}
}
