package names

import (
	"fmt"
	"os"
	"reflect"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// hostServer2 is a second address of the host. Only the rule for a resolver opens the host to a child.
const hostServer2 = "203.0.113.53"

func setHostDNS(t *testing.T, text string) {
	t.Helper()
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte(text), 0o644))
}

func addHostServer2(t *testing.T) {
	netlab.Run(t, "ip", "address", "add", hostServer2+"/32", "dev", "lo")
	t.Cleanup(func() { netlab.Run(t, "ip", "address", "del", hostServer2+"/32", "dev", "lo") })
}

func servers(list ...string) endpoint.DNS { return endpoint.DNS{Nameservers: list} }

func hasDNS(t *testing.T, n *node.Node, w *node.Workload, want endpoint.DNS) error {
	if got := n.Endpoint(t, w.Endpoint.Generation).DNS; !reflect.DeepEqual(got, want) {
		return fmt.Errorf("%s has the DNS %+v, want %+v", w.Endpoint.ContainerID, got, want)
	}
	return nil
}

func awaitDNS(t *testing.T, n *node.Node, w *node.Workload, want endpoint.DNS) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error { return hasDNS(t, n, w, want) })
}

// awaitClosed waits, because mknetd closes the old server after it has changed the record.
func awaitClosed(t *testing.T, w *node.Workload, addr string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if !netlab.Closed(w.Namespace, addr) {
			return fmt.Errorf("%s still reaches %s", w.Endpoint.ContainerID, addr)
		}
		return nil
	})
}

func TestRecordsFollowTheHostsDNS(t *testing.T) {
	n := node.New(t, "auditInterval: 0s")
	addHostServer2(t)
	oldServer := netlab.ServeTCP(t, nil, netlab.HostAddr+":53")
	newServer := netlab.ServeTCP(t, nil, hostServer2+":53")
	setHostDNS(t, "nameserver "+netlab.HostAddr+"\nsearch home.test\n")
	plain := n.BootWorkload(t, "multikernel", "plain", node.Keys{"dns": node.Keys{}})
	search := n.AddWorkload(t, "multikernel", "search", node.Keys{"dns": node.Keys{"search": []string{"own.test"}}})
	fixed := n.AddWorkload(t, "multikernel", "fixed", node.Keys{"dns": node.Keys{"nameservers": []string{netlab.HostAddr}}})
	netlab.MustNotConnect(t, plain.Namespace, newServer)

	setHostDNS(t, "nameserver "+hostServer2+"\nsearch office.test\n")
	awaitDNS(t, n, plain, endpoint.DNS{Nameservers: []string{hostServer2}, Search: []string{"office.test"}})
	awaitDNS(t, n, search, endpoint.DNS{Nameservers: []string{hostServer2}, Search: []string{"own.test"}})
	netlab.MustConnect(t, plain.Namespace, newServer)
	netlab.Must(t, hasDNS(t, n, fixed, servers(netlab.HostAddr)))
	netlab.MustConnect(t, plain.Namespace, oldServer) // the rule is shared, and fixed needs it
	netlab.Must(t, fixed.CNI(t, n, "DEL"))
	netlab.MustNotConnect(t, plain.Namespace, oldServer)
	netlab.Must(t, plain.CNI(t, n, "CHECK")) // its prevResult has the old server

	// The key resolver wins over the host's files, also for running children.
	n.Stop(t)
	netlab.Shell(t, `echo "resolver: {nameservers: [`+netlab.HostAddr+`]}" >> `+n.Config)
	n.Start(t)
	awaitDNS(t, n, plain, servers(netlab.HostAddr))
	netlab.MustConnect(t, plain.Namespace, oldServer)
	awaitClosed(t, plain, newServer)
	n.CheckRecords(t)
}

// A dual-stack child is the witness that mknetd has read a file with no server for the other child.
func TestChildKeepsItsServersWhileTheHostHasNone(t *testing.T) {
	n := node.NewDual(t)
	setHostDNS(t, "nameserver "+netlab.InternetAddr+"\n")
	witness := n.AddWorkload(t, "multikernel", "witness", node.Keys{"dns": node.Keys{}})
	ipv4Only := n.AddWorkload(t, "tap", "clone", node.Keys{"dns": node.Keys{}, "guest": node.Snapshot})
	setHostDNS(t, "nameserver 127.0.0.53\nnameserver "+netlab.InternetAddr6+"\nsearch other.test\n")
	awaitDNS(t, n, witness, endpoint.DNS{Nameservers: []string{netlab.InternetAddr6}, Search: []string{"other.test"}})
	n.Stop(t) // ends the round
	n.Start(t)
	netlab.Must(t, hasDNS(t, n, ipv4Only, servers(netlab.InternetAddr)))
}

// A guest's lease never ends. So it keeps the server of its boot, and gets the new one if it asks.
func TestGuestGetsTheNewServerByDHCP(t *testing.T) {
	n := node.New(t)
	addHostServer2(t)
	setHostDNS(t, "nameserver "+netlab.HostAddr+"\n")
	guest := n.AddWorkload(t, "tap", "guest", node.Keys{"dns": node.Keys{}})
	guest.PlugTAP(t)
	wantLease := func(server string) {
		guest.Call.Config["dns"] = node.Keys{"nameservers": []string{server}} // DHCP compares the lease with it
		guest.DHCP(t)
	}
	wantLease(netlab.HostAddr)

	setHostDNS(t, "nameserver "+hostServer2+"\n")
	awaitDNS(t, n, guest, servers(hostServer2))
	netlab.Must(t, guest.CNI(t, n, "CHECK")) // waits for the end of the change
	netlab.MustConnect(t, guest.Namespace, netlab.ServeTCP(t, nil, netlab.HostAddr+":53"))
	wantLease(hostServer2)
	netlab.MustConnect(t, guest.Namespace, netlab.ServeTCP(t, nil, hostServer2+":53"))
}
