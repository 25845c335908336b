package repair

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Guests with their own policy are neither opened nor destroyed while their records are unusable.
func TestUnusableRecordsOfGuests(t *testing.T) {
	n := node.New(t, node.PodPool)
	var all []*node.Workload
	flows := netlab.NewFlows(t)
	for i, kind := range []string{"veth", "clone", "netdev"} {
		w := n.BootWorkload(t, kind, kind, node.WithPolicy(`{"egress":[{"protocol":"icmp"}]}`))
		flows.Forbid(kind, w.Namespace, n.Internet, fmt.Sprint(netlab.InternetAddr, ":", 81+i))
		all = append(all, w)
	}
	restart := func(edit string, ping func(testing.TB, *netlab.Namespace, string, ...string)) {
		t.Helper()
		n.Stop(t)
		for _, w := range all {
			netlab.Run(t, "sed", "-i", edit, n.Dir+"/state/endpoints/"+w.Endpoint.Generation.String()+".json")
		}
		n.Start(t)
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "again", Netns: netlab.New(t).Path(), IfName: "eth0", Config: node.Keys{"mode": "netdev", "device": "mk-netdev"}})
		netlab.Contains(t, fmt.Sprint(err), "has borrowed it")
		for _, w := range all {
			ping(t, w.Namespace, netlab.InternetAddr)
		}
		flows.Wait()
	}
	restart(`s/"policy"$/"later"/`, netlab.MustNotPing)
	n.DoctorExplains(t, all[0].Namespace, "restore the file")
	restart(`s/"later"$/"policy"/`, netlab.MustPing)
	n.DoctorSilent(t)
	restart("1s/^/garbage/", netlab.MustPing)
	flows.Stop()
	for _, w := range all {
		w.Stop()
		netlab.Must(t, w.CNI(t, n, "DEL"))
		n.WaitDeleted(t, w.Endpoint)
		node.Gone(t, w.Endpoint)
	}
	netlab.Contains(t, netlab.Run(t, "tc", "filter", "show", "dev", "mk-netdev", "ingress"), "mknet-closed")
	if link := netlab.Run(t, "ip", "link", "show", "up", "dev", "mk-netdev"); strings.Contains(link, "mk-netdev") {
		t.Errorf("the device is still up: %s", link)
	}
}
