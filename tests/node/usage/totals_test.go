package usage

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// firstSender sends datagrams until one arrives, because a limit may drop some. It returns their source after NAT.
func firstSender(t *testing.T, from net.Conn, to *net.UDPConn) (source *net.UDPAddr) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		_, err := from.Write([]byte{1})
		if err != nil {
			return err
		}
		netlab.Must(t, to.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		_, source, err = to.ReadFromUDP(make([]byte, 1))
		return err
	})
	return source
}

// loggedTotals waits for the one line about an endpoint's end in a log.
func loggedTotals(t *testing.T, path string, ep endpoint.Endpoint) (totals api.Traffic) {
	t.Helper()
	pattern := regexp.MustCompile(`event=deleted .*generation=` + ep.Generation.String() + `.*`)
	var lines []string
	netlab.Eventually(t, node.Patience, func() error {
		log, err := os.ReadFile(path)
		lines = pattern.FindAllString(string(log), -1)
		if len(lines) != 1 {
			return errors.Join(err, fmt.Errorf("the log has the lines %q, want one", lines))
		}
		return nil
	})
	netlab.Contains(t, lines[0], "endpoint="+ep.Attachment.String(), "name="+ep.ContainerID)
	_, numbers, _ := strings.Cut(lines[0], " sentPackets=")
	_, err := fmt.Sscanf(numbers, "%d sentBytes=%d receivedPackets=%d receivedBytes=%d drops=%d",
		&totals.SentPackets, &totals.SentBytes, &totals.ReceivedPackets, &totals.ReceivedBytes, &totals.Drops)
	if err != nil {
		t.Fatalf("%s: %v", lines[0], err)
	}
	return totals
}

func usageOf(t *testing.T, n *node.Node, w *node.Workload) api.Traffic {
	t.Helper()
	totals, err := n.Client(t).Usage(t.Context(), w.Endpoint.Generation)
	netlab.Must(t, err)
	return totals
}

func inMetrics(t *testing.T, n *node.Node, mode endpoint.Mode) api.Traffic {
	value := func(series string) uint64 { return uint64(n.Metric(t, fmt.Sprintf(series, mode))) }
	return api.Traffic{
		SentPackets:     value(`mknet_usage_packets_total{direction="sent",mode=%q}`),
		SentBytes:       value(`mknet_usage_bytes_total{direction="sent",mode=%q}`),
		ReceivedPackets: value(`mknet_usage_packets_total{direction="received",mode=%q}`),
		ReceivedBytes:   value(`mknet_usage_bytes_total{direction="received",mode=%q}`),
		Drops:           value(`mknet_usage_dropped_packets_total{mode=%q}`),
	}
}

// views returns the totals of the only endpoint of its mode, from each place that shows them.
func views(t *testing.T, n *node.Node, w *node.Workload) map[string]api.Traffic {
	ep := w.Endpoint
	all := map[string]api.Traffic{"metrics": inMetrics(t, n, ep.Mode)}
	printed := func(into any, args ...string) {
		out := netlab.Output(t, n.Daemon, append(args, "--config", n.Config, "-o", "json")...)
		netlab.Must(t, json.Unmarshal([]byte(out), into))
	}
	var shown struct{ Traffic api.Traffic }
	printed(&shown, "endpoints", ep.ContainerID)
	all["endpoints"] = shown.Traffic
	var page api.ActivityList
	printed(&page, "top", "--pages", "1")
	row := page.Endpoints[slices.IndexFunc(page.Endpoints, func(a api.Activity) bool { return a.Mode == ep.Mode })]
	all["top"] = *row.Traffic
	if ep.Mode.HasShim() {
		reply, err := n.Client(t).Counters(t.Context(), ep.Generation)
		netlab.Must(t, err)
		for name, c := range map[string]api.Counters{"counters": reply.Counters, "activity": row.Shim.Counters} {
			all[name] = api.Traffic{
				SentPackets: c.RxPackets, SentBytes: c.RxBytes, ReceivedPackets: c.TxPackets, ReceivedBytes: c.TxBytes,
				Drops: row.Traffic.Drops,
			}
		}
		pump := all["metrics"]
		pump.SentBytes = uint64(n.Metric(t, `mknet_pump_bytes_total{direction="from_child"}`))
		all["metrics of the pump"] = pump
	}
	return all
}

// The metrics also keep the totals of a deleted endpoint, across a restart.
func TestAllViewsAgree(t *testing.T) {
	n := node.NewDual(t)
	for _, mode := range endpoint.Modes() {
		w := n.BootWorkload(t, string(mode), string(mode), withLimit(endpoint.Bandwidth{EgressRate: 8e6}))
		client, server := n.Connect(t, w)
		flood(t, w.Namespace, netlab.At(netlab.InternetAddr, openPort), 2000, 1000)
		transfer(t, server, client, 100_000)
		netlab.Eventually(t, node.Patience, func() error { // the last packets may still be under way
			want := usageOf(t, n, w)
			for name, got := range views(t, n, w) {
				if got != want || got.ReceivedBytes < 100_000 || got.Drops == 0 {
					return fmt.Errorf("%s: %s has %+v, and the API %+v", mode, name, got, want)
				}
			}
			return nil
		})
		w.Stop()
		netlab.Must(t, n.Del(t, w.Endpoint))
		final := loggedTotals(t, n.Dir+"/mknetd.log", w.Endpoint)
		n.Kill(t)
		n.Start(t)
		if got := inMetrics(t, n, mode); got != final {
			t.Errorf("%s: the metrics have %+v, and the log %+v", mode, got, final)
		}
	}
}

func TestTotals(t *testing.T) {
	node.NewDual(t).Share(t,
		testShortcutCountsForBothPods, testSegmentsCount, testLostLinkKeepsItsTotals, testBillOutlivesTheEndpoint)
}

func testShortcutCountsForBothPods(t *testing.T, n *node.Node) {
	a := n.BootWorkload(t, "veth", "a", nil)
	b := n.BootWorkload(t, "veth", "b", nil)
	arrived := startCapture(t, b.Namespace)
	for _, f := range netlab.Families {
		netlab.ListenUDPIn(t, b.Namespace, f.Family, openPort)
		flood(t, a.Namespace, netlab.At(b.AddrIn(f), openPort), 500, 700)
	}
	netlab.Flush(t)
	want := arrived.read(t)
	netlab.Must(t, errors.Join(
		within1Percent("sent bytes", usageOf(t, n, a).SentBytes, want.bytes),
		within1Percent("received bytes", usageOf(t, n, b).ReceivedBytes, want.bytes),
		within1Percent("packets", 1000, want.packets),
	))
}

// A sender cannot hide headers in a GSO packet with tiny segments, by the shortcut or through the host.
func testSegmentsCount(t *testing.T, n *node.Node) {
	const segments, segmentBytes = 50, 2
	a := n.BootWorkload(t, "veth", "a", nil)
	b := n.BootWorkload(t, "veth", "b", nil)
	for f, headerBytes := range map[netlab.Family]int{netlab.IPv4: 28, netlab.IPv6: 48} {
		for ns, addr := range map[*netlab.Namespace]string{n.Internet: f.Internet, b.Namespace: b.AddrIn(f)} {
			receiver := netlab.ListenUDPIn(t, ns, f.Family, openPort)
			sender := a.Dial(t, "udp", netlab.At(addr, openPort)).(*net.UDPConn)
			raw, err := sender.SyscallConn()
			netlab.Must(t, errors.Join(err, receiver.SetDeadline(time.Now().Add(node.Patience))))
			netlab.Must(t, raw.Control(func(fd uintptr) {
				netlab.Must(t, unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_SEGMENT, segmentBytes))
			}))
			before := usageOf(t, n, a)
			beforeAtB := usageOf(t, n, b)
			_, err = sender.Write(make([]byte, segments*segmentBytes))
			netlab.Must(t, err)
			var want amount
			for range segments {
				size, err := receiver.Read(make([]byte, 1000))
				netlab.Must(t, err)
				want.packets++
				want.bytes += uint64(size + headerBytes)
			}
			after := usageOf(t, n, a)
			if got := (amount{after.SentPackets - before.SentPackets, after.SentBytes - before.SentBytes}); got != want {
				t.Errorf("to %s: %+v are counted, want %+v", addr, got, want)
			}
			if got := usageOf(t, n, b).ReceivedBytes - beforeAtB.ReceivedBytes; ns == b.Namespace && got != want.bytes {
				t.Errorf("%s has received %d bytes, want %d", addr, got, want.bytes)
			}
		}
	}
}

// The kernel deletes the link's counters with it, here while mknetd is down.
func testLostLinkKeepsItsTotals(t *testing.T, n *node.Node) {
	w := n.BootWorkload(t, "veth", "lost", nil)
	arrived := startCapture(t, w.Namespace)
	n.Kill(t)
	flood(t, nil, netlab.At(w.Addr(), openPort), 1000, 700)
	netlab.Flush(t)
	want := arrived.read(t)
	arrived.stop(t)
	w.Sandbox.Remove(t)
	netlab.Eventually(t, node.Patience, func() error {
		if _, err := net.InterfaceByName(w.Endpoint.HostLink); err == nil {
			return errors.New("the link is still there")
		}
		return nil
	})
	n.Start(t)
	final := loggedTotals(t, n.Dir+"/mknetd.log", w.Endpoint)
	netlab.Must(t, within1Percent("received bytes", final.ReceivedBytes, want.bytes))
}

func TestPurgeLogsTheTotals(t *testing.T) {
	n := node.NewDual(t)
	w := n.BootWorkload(t, "veth", "web", nil)
	client, server := n.Connect(t, w)
	transfer(t, server, client, 50_000)
	n.Stop(t)
	transfer(t, server, client, 50_000)
	log, err := exec.Command(n.Daemon, "purge", "--yes", "--config", n.Config).CombinedOutput()
	netlab.Must(t, err)
	if got := loggedTotals(t, netlab.WriteFile(t, string(log)), w.Endpoint); got.ReceivedBytes < 100_000 {
		t.Errorf("the final totals are %+v", got)
	}
	for _, file := range []string{"usage.json", "bills.jsonl"} {
		if _, err := os.Stat(n.Dir + "/state/" + file); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is left: %v", file, err)
		}
	}
	n.Start(t)
}

func TestRebootLogsTheTotals(t *testing.T) {
	for _, end := range []string{"shutdown", "crash"} {
		t.Run(end, func(t *testing.T) {
			n := node.NewDual(t)
			w := n.BootWorkload(t, "veth", "web", nil)
			flood(t, w.Namespace, netlab.At(netlab.InternetAddr, openPort), 100, 700)
			flood(t, nil, netlab.At(w.Addr(), openPort), 200, 700)
			if end == "shutdown" {
				n.Stop(t)
			} else {
				netlab.Eventually(t, time.Minute+node.Patience, func() error {
					_, err := os.Stat(n.Dir + "/state/usage.json")
					return err
				})
				n.Kill(t)
			}
			w.Sandbox.Remove(t)
			netlab.Run(t, "sh", "-c", "rm -r /sys/fs/bpf/mknet*")
			n.AnotherBoot(t)
			var served api.Traffic
			for range 2 { // the second start must not log it again
				n.Start(t)
				served = usageOf(t, n, w)
				n.Stop(t)
			}
			got := loggedTotals(t, n.Dir+"/mknetd.log", w.Endpoint)
			if got.SentBytes < 70_000 || got.ReceivedBytes < 140_000 || served != got {
				t.Errorf("the final totals are %+v, and the route has %+v", got, served)
			}
		})
	}
}
