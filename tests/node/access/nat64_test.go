package access

import (
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The lab's internet plays a translator that ignores the reserved byte and the suffix.
// 203.0.113.254 stands in for the metadata service.
func TestMetadataBehindTheSitesNAT64(t *testing.T) {
	n := node.NewDual(t, "metadataAddresses: [203.0.113.254]",
		"nat64Prefixes: ['3fff:1::/32', '3fff:2::/40', '3fff:3::/48', '3fff:4::/56', '3fff:5::/64', '3fff:6::/96']")
	n.Internet.Run(t, "ip", "route", "add", "local", "3fff::/20", "dev", "lo")
	server := netlab.ListenUDPIn(t, n.Internet, netlab.IPv6.Family, 80)
	pod := n.BootWorkload(t, "veth", "pod", node.Keys{"hostAccess": "deny"})
	forEach := func(check func(closed string)) {
		for _, closed := range []string{
			"3fff:1:cb00:71fe::", "3fff:1:cb00:71fe:100::1",
			"3fff:2:cb:71:fe::", "3fff:2:cb:71:1fe::1",
			"3fff:3:0:cb00:71:fe00::", "3fff:3:0:cb00:171:fe00:0:1",
			"3fff:4:0:cb:0:71fe::", "3fff:4:0:cb:100:71fe:0:1",
			"3fff:5::cb:71:fe00:0", "3fff:5::1cb:71:fe00:1",
			"3fff:6::cb00:71fe",
		} {
			check(netlab.At(closed, 80))
		}
	}
	onlyTheNeighbourArrives := func(closed string) {
		marker := strings.Replace(closed, "fe", "fd", 1)
		for _, to := range []string{closed, marker} {
			c, err := pod.TryDial(t, "udp", to)
			netlab.Must(t, err)
			_, err = c.Write([]byte(to))
			netlab.Must(t, err)
		}
		got := make([]byte, 100)
		netlab.Must(t, server.SetReadDeadline(time.Now().Add(node.Patience)))
		if size, err := server.Read(got); string(got[:size]) != marker {
			t.Fatalf("the translator got %q, %v; want %s", got[:size], err, marker)
		}
	}
	netlab.ListenSilentlyIn(t, n.Internet, netlab.IPv6)
	forEach(func(closed string) { pod.Rejected(t, "tcp", closed) })
	forEach(onlyTheNeighbourArrives)
	if left := n.Differences(t); len(left) > 0 {
		t.Errorf("mknetd does not recognize its rules: %q", left)
	}
	n.Stop(t)
	netlab.Run(t, "nft", "flush chain ip6 mknet metadata") // only ip6tables is left
	forEach(onlyTheNeighbourArrives)
	n.Start(t)
}
