//go:build daily

package daily

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// `make callers` plays these networks. Without its tag, only the one with policy runs.

func TestPtp(t *testing.T) {
	play(t, &host{internet: netlab.Uplink(t, node.MTUBytes), plugin: func(n network) conf {
		return conf{"type": "ptp", "ipMasq": true, "mtu": node.MTUBytes, "ipam": n.hostLocal()}
	}})
}

func TestPool(t *testing.T) {
	play(t, withPools(t))
}

func TestDelegatedIPAM(t *testing.T) {
	d := node.Beside(t, "routedFrom: []")
	d.Start(t)
	play(t, &host{mknet: d, internet: d.Internet, plugin: func(n network) conf {
		return conf{"type": "mk-cni", "mode": "veth", "socket": d.Socket, "ipam": n.hostLocal()}
	}})
}
