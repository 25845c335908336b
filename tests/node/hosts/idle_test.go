package hosts

import (
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"mknet/spec/delqueue"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const (
	// restTime is longer than the pause of each loop that must rest.
	restTime = 3200 * time.Millisecond
	// beforeRecheck ends before mknetd reads its files without an event.
	beforeRecheck = 12 * time.Second
)

// awaitRest waits until no thread of mknetd has woken for restTime. The load of the machine adds no wake-ups, and
// one loop that polls leaves no such gap.
func awaitRest(t *testing.T, n *node.Node) {
	t.Helper()
	var last uint64
	var since time.Time
	netlab.Eventually(t, node.Patience, func() error {
		time.Sleep(100 * time.Millisecond)
		threads, err := procfs.AllThreads(n.DaemonPID())
		netlab.Must(t, err)
		var wakeUps uint64
		for _, thread := range threads {
			status, err := thread.NewStatus()
			if err != nil {
				return err // it has just ended
			}
			wakeUps += status.VoluntaryCtxtSwitches
		}
		if wakeUps != last {
			last = wakeUps
			since = time.Now()
		}
		if time.Since(since) < restTime {
			return fmt.Errorf("mknetd has woken %d times, and never rested for %s", wakeUps, restTime)
		}
		return nil
	})
}

func TestEmptyDaemonRests(t *testing.T) {
	n := node.New(t)
	n.StartNames(t)
	awaitRest(t, n)
}

func TestRestingDaemonNoticesEachChange(t *testing.T) {
	n := node.Prepare(t, "auditInterval: 1h")
	netlab.Must(t, netlab.EmptyDirectory("/etc/containers", 0o755))
	n.Start(t)
	rest := func() {
		t.Helper()
		netlab.Run(t, "touch", n.Dir) // the time until the recheck begins again
		awaitRest(t, n)
	}
	await := func(outcome string) {
		t.Helper()
		netlab.Eventually(t, beforeRecheck, func() error {
			_, err := netlab.Try("sh", "-c", outcome)
			return err
		})
	}
	const reserved = "ip route | grep 'unreachable 172.20.0.0'"
	const network = `{"name": "other", "subnets": [{"subnet": "172.20.0.0/24"}]}`
	for _, step := range []struct{ change, outcome string }{
		{"sysctl net.ipv4.conf.up0.forwarding=0", "grep -vx 0 /proc/sys/net/ipv4/conf/up0/forwarding"},
		{"touch /run/docker.sock", "ip route | grep 'unreachable.*2147483647'"},
		{"cd /etc/containers && mkdir networks && echo '" + network + "' >networks/other.json", reserved},
		{"ip route del unreachable 172.20.0.0", reserved},
		{"mkdir -m 700 /run/mknet-teardown && touch /run/mknet-teardown/x", "test ! -e /run/mknet-teardown/x"},
		{"cd " + n.Dir + " && mkdir -p policy.d && echo ] >policy.d/bad.yaml", "grep bad.yaml " + n.Dir + "/mknetd.log"},
	} {
		rest()
		netlab.Run(t, "sh", "-c", step.change)
		await(step.outcome)
	}
	netlab.Run(t, "rm", "/run/docker.sock", n.Dir+"/policy.d/bad.yaml")

	// The first endpoint must not take the port of a server that has started during the rest.
	box := netlab.New(t)
	rest()
	server, err := net.Listen("tcp4", netlab.HostAddr+":4567")
	netlab.Must(t, err)
	defer server.Close()
	ep := n.Add(t, "first", box, "eth0")
	netlab.Contains(t, netlab.Run(t, "iptables", "-t", "nat", "-S", "MKNET-MASQUERADE"), " 4567 ")

	// The loops also run for a stored endpoint.
	n.Stop(t)
	n.Start(t)
	server.Close()
	await("! iptables -t nat -S MKNET-MASQUERADE | grep -w 4567")
	netlab.Must(t, os.WriteFile("/run/resolv.conf", []byte("nameserver 198.51.100.53\n"), 0o644)) // a bind mount
	await("grep -r 198.51.100.53 " + n.Dir + "/state/endpoints")
	netlab.Must(t, n.Del(t, ep))

	rest()
	queue, err := delqueue.Open(n.DeferredDir, true)
	netlab.Must(t, err)
	defer queue.Close()
	netlab.Must(t, queue.Enqueue(delqueue.Entry{
		Attachment: ep.Attachment,
		Generation: ep.Generation,
		BootID:     ep.Namespace.BootID,
		Daemon:     "unix://" + n.Socket,
		QueuedAt:   time.Now(),
	}))
	await("! ls " + n.DeferredDir + " | grep .")

	// The sweep starts with the first container.
	rest()
	node.CallDriver(t, "CreateNetwork", driverSubnet)
	node.CallDriver(t, "CreateEndpoint", driverMember)
	node.JoinDriver(t, box, driverMember)
	box.Remove(t)
	await("! ls " + n.Dir + "/state/containers/*.member")
}
