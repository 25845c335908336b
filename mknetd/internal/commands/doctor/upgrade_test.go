package doctor

import (
	"net/netip"
	"testing"

	"mknet/tests/lab/edges"
)

func TestEdgesOfAddressesThatWereAlwaysPrivate(t *testing.T) {
	edges.Check(t, func(a netip.Addr) bool { return !isPublic(a) },
		"100.64.0.0-100.127.255.255", "172.16.0.0-172.31.255.255", "169.254.0.0-169.254.255.255")
}
