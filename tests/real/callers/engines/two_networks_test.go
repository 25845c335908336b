//go:build callers

package engines

import (
	"testing"

	"mknet/tests/lab/netlab"
)

func TestPortOnTwoNetworksOfDocker(t *testing.T) { portOnTwoNetworks(t, "docker") }
func TestPortOnTwoNetworksOfPodman(t *testing.T) { portOnTwoNetworks(t, "podman") }

func portOnTwoNetworks(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, "for name in front back; do $E network create -d mknet --ipv6 $name; done")
	front := h.runEcho(t, "front", "--network front"+echoPorts("7001"))
	back := h.runEcho(t, "back", "--network back")
	both := h.runEcho(t, "both", "--network front --network back"+echoPorts("7002"))
	addressIn := func(network string) string {
		return h.sh(t, "$E inspect -f '{{.NetworkSettings.Networks."+network+".IPAddress}}' both")
	}
	wantServed := func(t *testing.T) {
		for _, f := range netlab.Families {
			for _, client := range []*netlab.Namespace{front, back, both, h.Internet} {
				wantEcho(t, client, f.Host, 7002)
			}
			wantEcho(t, both, f.Host, 7001)
		}
	}
	netlab.Contains(t, both.Run(t, "ip", "route", "get", "203.0.113.1"), "src "+addressIn("back"))
	t.Run("no list", wantServed)
	h.sh(t, "for name in front back; do mknetd policy set --network $name -f "+netlab.WriteFile(t, "example.org")+"; done")
	netlab.ServeTCP(t, h.Internet, netlab.InternetAddr+":81")
	netlab.MustNotConnect(t, front, netlab.InternetAddr+":81")
	t.Run("a list", wantServed)

	t.Run("a link comes and goes", func(t *testing.T) {
		freed := addressIn("front")
		h.sh(t, "$E network disconnect front both")
		h.fails(t, portRules+" | grep -F "+freed+":")
		netlab.MustNotConnect(t, front, netlab.HostAddr+":7002")
		netlab.MustNotConnect(t, both, netlab.HostAddr+":7001")
		h.sh(t, "$E network connect front both")
		wantServed(t)
	})
	t.Run("the advice of learning works", func(t *testing.T) {
		h.sh(t, "$E network create -d mknet -o learn=true apart")
		app := h.runEcho(t, "app", "--network apart")
		netlab.MustConnect(t, app, netlab.HostAddr+":7002")
		h.await(t, "mknetd policy show --network apart", "allow localhost:7002")
		h.sh(t, "mknetd policy enforce --network apart", "allow localhost:7002")
		netlab.MustNotConnect(t, app, netlab.HostAddr+":7002")
		h.sh(t, "mknetd policy allow --network apart localhost:7002")
		conn, _, err := callEcho(app, "tcp", netlab.HostAddr+":7002")
		netlab.Must(t, err)
		conn.Close()
	})
}
