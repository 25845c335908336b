package containers

import (
	"net/netip"
	"slices"
	"testing"

	"mknet/tests/lab/edges"
)

func TestEdgesOfDockersPools(t *testing.T) {
	inPool := func(a netip.Addr) bool {
		return slices.ContainsFunc(dockerPools, func(p netip.Prefix) bool { return p.Contains(a) })
	}
	edges.Check(t, inPool, "172.16.0.0-172.31.255.255", "192.168.0.0-192.168.255.255")
}
