package shim

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"mknet/internal/link/inetsum"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// readCalls returns how often mknetd has called read.
func readCalls(t *testing.T, n *node.Node) (calls int) {
	stats, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.DaemonPID()))
	netlab.Must(t, err)
	_, rest, _ := strings.Cut(string(stats), "syscr:")
	_, err = fmt.Sscan(rest, &calls)
	netlab.Must(t, err)
	return calls
}

func TestFloodOfACKsToAParkedChildCostsNoWork(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		const segments = 50000
		n := node.NewIn(t, f)
		events := followWakeups(t, n)
		child := n.Boot(t, n.Add(t, "tenant", netlab.New(t), "eth0"), "1")
		netlab.Must(t, child.Shim.Stop())

		from, to := netip.MustParseAddr(f.Host).AsSlice(), netip.MustParseAddr(f.Of(child.Endpoint)).AsSlice()
		conn, err := net.DialIP("ip:6", &net.IPAddr{IP: from}, &net.IPAddr{IP: to})
		netlab.Must(t, err)
		defer conn.Close()
		send := func(flags byte) {
			segment := []byte{1: 99, 3: 7, 12: 5 << 4, 13: flags, 19: 0}
			sum := inetsum.Add(0, slices.Concat(from, to, []byte{0, 6, 0, 20}, segment))
			binary.BigEndian.PutUint16(segment[16:], ^sum)
			_, _ = conn.Write(segment) // an ICMP error may come back
		}
		const syn, ack = 0x02, 0x10
		before := readCalls(t, n)
		for range segments {
			send(ack)
		}
		if calls := readCalls(t, n) - before; calls > segments/20 || len(events) > 0 {
			t.Errorf("%d ACKs have caused %d reads and %d events", segments, calls, len(events))
		}
		awaitWakeup(t, events, child.Endpoint, func() { send(syn) })
	})
}
