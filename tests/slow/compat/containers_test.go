//go:build compat

package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"mknet/internal/wakeup"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/slow/compat/sample"
)

// callDriver makes a call of dockerd.
func callDriver(t *testing.T, method, fields string) string {
	t.Helper()
	reply := netlab.Run(t, "curl", "-sS", "--fail-with-body", "--noproxy", "*", "--unix-socket", "/run/docker/plugins/mknet.sock",
		"-d", "{"+fields+"}", "http://plugin/NetworkDriver."+method)
	if strings.Contains(reply, `"Err"`) {
		t.Fatalf("%s: %s", method, reply)
	}
	return reply
}

// joinDriver calls Join. From 0.6 on the reply names a link, which dockerd moves into the container.
func joinDriver(t *testing.T, box *netlab.Namespace, fields string) {
	t.Helper()
	var reply struct {
		InterfaceName struct{ SrcName string }
	}
	text := callDriver(t, "Join", fmt.Sprintf(`%s, "SandboxKey": %q`, fields, box.Path()))
	netlab.Must(t, json.Unmarshal([]byte(text), &reply))
	if link := reply.InterfaceName.SrcName; link != "" {
		netlab.Run(t, "ip", "link", "set", link, "netns", box.Path(), "up")
		callDriver(t, "EndpointOperInfo", fields)
	}
}

// A container of Docker keeps its published port and its list in an upgrade, and today's mknetd
// can remove it.
func TestUpgradeOfContainers(t *testing.T) {
	const (
		network = `"NetworkID": "n1", "IPv4Data": [{"Pool": "172.25.0.0/24", "Gateway": "172.25.0.1/24"}],
			"Options": {"com.docker.network.generic": {"allow": "` + netlab.InternetAddr + `:80"}}`
		member = `"NetworkID": "n1", "EndpointID": "e1", "Interface": {"Address": "172.25.0.2/24"}`
		ports  = `"Options": {"com.docker.network.portmap": [{"Proto": 6, "Port": 80, "HostPort": 8080}]}`
	)
	t.Setenv("CNI_PATH", filepath.Dir(netlab.Program(t, "portmap")))
	for _, release := range since(dockerRelease) {
		t.Run(release, func(t *testing.T) {
			n := node.Prepare(t)
			t.Cleanup(func() {
				removePortmapChains(t)
				n.AwaitRepair(t) // mknet's chains have gone too, and the node's last check needs them
			})
			today := n.Daemon
			n.Daemon = programs(t, release).Daemon
			n.Start(t)
			box := netlab.New(t)
			callDriver(t, "CreateNetwork", network)
			callDriver(t, "CreateEndpoint", member)
			joinDriver(t, box, member+", "+ports)
			if sample.UsedPortmap(t) {
				netlab.Eventually(t, node.Patience, func() error {
					_, err := os.Stat(n.Dir + "/state/ports/published.json")
					return err
				})
			}
			n.Stop(t)
			sample.Save(t, release+"-containers", n.Dir+"/state")
			netlab.ServeTCP(t, box, "172.25.0.2:80")
			published := netlab.HostAddr + ":8080"
			wantNoGap := watchPort(t, n.Internet, published)
			n.Daemon = today
			n.Start(t)
			netlab.Eventually(t, node.Patience, func() error {
				_, err := netlab.Try("sh", "-c", "! iptables-save -t nat | grep CNI-DN-")
				return err
			})
			wantNoGap()

			netlab.MustConnect(t, n.Internet, published)
			netlab.MustConnect(t, box, netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80"))
			netlab.MustNotConnect(t, box, netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81"))
			ep := n.List(t)[0]
			callDriver(t, "DeleteEndpoint", member)
			n.WaitGone(t, ep)
			netlab.MustNotConnect(t, n.Internet, published)
		})
	}
}

// watchPort connects again and again until wantNoGap. A rule in the table filter refuses the clients that no DNAT
// has taken, because mknetd's own socket would hide a gap.
func watchPort(t *testing.T, from *netlab.Namespace, address string) (wantNoGap func()) {
	const rule = " INPUT -p tcp --dport 8080 -j REJECT --reject-with tcp-reset"
	netlab.Shell(t, "iptables -I"+rule)
	ctx, stop := context.WithCancel(t.Context())
	var client errgroup.Group
	client.Go(func() error {
		return from.Enter(func() error {
			for wakeup.Sleep(ctx, time.Millisecond) {
				conn, err := net.DialTimeout("tcp", address, node.Patience)
				if err != nil {
					return err
				}
				conn.Close()
			}
			return nil
		})
	})
	return func() {
		stop()
		netlab.Must(t, client.Wait())
		netlab.Shell(t, "iptables -D"+rule)
	}
}

// removePortmapChains empties the table nat, because portmap never removes its shared chains.
func removePortmapChains(t *testing.T) { netlab.ChangeTable(t, "nat", "-F", "-X") }
