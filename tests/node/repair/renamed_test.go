package repair

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// rename gives a device another name. Older kernels want it down, and mknetd sets it up again.
func rename(t *testing.T, from, to string) {
	netlab.Eventually(t, node.Patience, func() error {
		_, err := netlab.Try("sh", "-ec", `ip link set $0 down; ip link set $0 name $1; ip link set $1 up`, from, to)
		return err
	})
}

func TestRenamedDeviceGetsItsFilterBack(t *testing.T) {
	n := node.New(t, "auditInterval: 1s")
	w := n.BootWorkload(t, "netdev", "web", nil)
	rename(t, "mk-web", "enx7")
	t.Cleanup(func() { rename(t, "enx7", "mk-web") })

	netlab.Run(t, "tc", "qdisc", "del", "dev", "enx7", "clsact")
	n.DoctorExplains(t, w.Namespace, "objects: ")
	netlab.Eventually(t, node.Patience, func() error { return w.CNI(t, n, "CHECK") })
	netlab.MustPing(t, w.Namespace, netlab.InternetAddr)

	netlab.Run(t, "tc", "qdisc", "del", "dev", "enx7", "clsact")
	netlab.Must(t, n.Del(t, w.Endpoint))
	n.WaitDeleted(t, w.Endpoint)
	netlab.Contains(t, netlab.Run(t, "tc", "filter", "show", "dev", "enx7", "ingress"), "mknet-closed")
	n.DoctorSilent(t)
}

func TestDeviceWithoutItsNameAddressAndFilterIsFound(t *testing.T) {
	n := node.New(t, "auditInterval: 0s")
	netlab.Run(t, "ip", "link", "add", "mk-web", "type", "veth")
	netlab.Run(t, "sh", "-ec", "ip link set mk-web alias rack7; ip link property add dev mk-web altname slot7")
	w := n.AddWorkload(t, "netdev", "web", node.Keys{"device": "mk-web"})
	rename(t, "mk-web", "enx7")
	defer netlab.Run(t, "ip", "link", "del", "enx7")
	netlab.Run(t, "sh", "-ec", "ip link set enx7 address 06:00:00:00:00:77; tc qdisc del dev enx7 clsact")

	netlab.Must(t, n.Del(t, w.Endpoint))
	n.WaitDeleted(t, w.Endpoint)
	givenBack(t, "enx7")
	netlab.Contains(t, netlab.Run(t, "ip", "link", "show", "enx7"), "alias rack7")
	netlab.Contains(t, netlab.Run(t, "ip", "link", "show", "enx7"), "altname slot7")
}

func TestStrangerWithTheIndexOfABorrowedDeviceIsLeftAlone(t *testing.T) {
	n := node.New(t)
	netlab.Run(t, "ip", "link", "add", "mk-web", "index", "7007", "type", "veth")
	w := n.AddWorkload(t, "netdev", "web", node.Keys{"device": "mk-web"})
	netlab.Run(t, "sh", "-ec", "ip link del mk-web; ip link add stranger index 7007 up type veth")
	defer netlab.Run(t, "ip", "link", "del", "stranger")

	netlab.Must(t, n.Del(t, w.Endpoint))
	n.WaitDeleted(t, w.Endpoint)
	if have := netlab.Run(t, "sh", "-ec", "ip link show stranger up; tc qdisc show dev stranger"); !strings.Contains(have, "stranger") || strings.Contains(have, "clsact") {
		t.Errorf("want the device up and without a filter:\n%s", have)
	}
}
