package policy

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Release 0.11 has written these keys into the files of stopped workloads, each of which had started with the ports 81
// and 82. Its checksums stand for that start.
func TestStoredEditsKeepTheirMeaning(t *testing.T) {
	n := node.New(t, node.PodPool)
	sites := map[int]string{}
	for _, port := range []int{81, 82, 83} {
		sites[port] = netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, port))
	}
	list := node.Keys{"list": node.Keys{"entries": []string{sites[81], sites[82]}}}
	rules := json.RawMessage(`{"egress":[{"protocol":"tcp","ports":[{"port":81},{"port":82}]}]}`)
	for name, c := range map[string]struct {
		start   node.Keys
		stored  string
		reaches []int
	}{
		"set": {
			list,
			`"operator":{"mode":"enforce","entries":["198.51.100.1:81","198.51.100.1:83"],` +
				`"replaces":true},"baseSum":3138608576`,
			[]int{81},
		},
		"network": {
			node.Keys{"policy": rules},
			`"operator":{"policy":{"egress":[{"protocol":"tcp","ports":[{"port":81}]}]},` +
				`"replaces":true,"keepsPorts":true},"baseSum":3295903294`,
			[]int{81},
		},
		"runtime": {
			node.Keys{"runtimeConfig": node.Keys{"policy": rules}},
			`"operator":{"policy":{"egress":[{"protocol":"tcp","ports":[{"port":81}]}]},` +
				`"replaces":true,"keepsPorts":true},"runtimePolicySum":1305503894,"baseSum":1941991080`,
			[]int{81},
		},
		"revoke": {
			list,
			`"operator":{"revoked":["198.51.100.1:82"]},"baseSum":3138608576`,
			[]int{81},
		},
		"cutoff": {
			list,
			`"operator":{"policy":{"egressDefault":"reject"},` +
				`"replaces":true,"keepsPorts":true},"baseSum":3138608576`,
			nil,
		},
	} {
		w := n.BootWorkload(t, "veth", name, c.start)
		netlab.Must(t, n.Del(t, w.Endpoint))
		storeEdits(t, n, w.Endpoint.Attachment, c.stored)
		for range 2 { // the second ADD reads the file that the first has written
			w = n.BootWorkload(t, "veth", name, c.start)
			for port, site := range sites {
				if closed := netlab.Closed(w.Namespace, site); closed == slices.Contains(c.reaches, port) {
					t.Errorf("%s: port %d is closed: %t", name, port, closed)
				}
			}
			netlab.Must(t, n.Del(t, w.Endpoint))
		}
	}
}

func storeEdits(t *testing.T, n *node.Node, a endpoint.Attachment, keys string) {
	n.Stop(t)
	text := fmt.Appendf(nil, `{"network":%q,"containerID":%q,"ifName":%q,%s}`, a.Network, a.ContainerID, a.IfName, keys)
	netlab.Must(t, os.WriteFile(fmt.Sprintf("%s/state/policies/%x.edits", n.Dir, a.Hash()), text, 0o600))
	n.Start(t)
}
