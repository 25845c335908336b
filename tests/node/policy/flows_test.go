package policy

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

const recordedPolicy = `{egressDefault: reject, egress: [{protocol: udp, ports: [{port: 7}]}, {protocol: tcp, ports: [{port: 80}]}]}`

// wantFlows waits until an endpoint has exactly these records, each with its number.
func wantFlows(t *testing.T, n *node.Node, name string, want map[string]int) {
	t.Helper()
	netlab.Eventually(t, node.Patience/3, func() error {
		got := map[string]int{}
		for _, f := range n.FlowsOf(t, name) {
			what := f.QueryType
			if f.Peer.IsValid() {
				what = netip.AddrPortFrom(f.Peer, f.Port).String()
			}
			got[strings.Join(strings.Fields(fmt.Sprintln(f.Verdict, f.Direction, f.Protocol, what, f.Name, f.Rule, f.Note)), " ")]++
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("%s has the records\n%#v, want\n%#v", name, got, want)
		}
		return nil
	})
}

func sendTo(t *testing.T, c *net.UDPConn, to string, times int) {
	t.Helper()
	for range times {
		_, err := c.WriteToUDPAddrPort([]byte("x"), netip.MustParseAddrPort(to))
		netlab.Must(t, err)
	}
}

// wantLines waits until a file has exactly these records as JSON lines.
func wantLines(t *testing.T, path string, flows []api.Flow) {
	t.Helper()
	var want strings.Builder
	for _, f := range flows {
		netlab.Must(t, json.NewEncoder(&want).Encode(f))
	}
	netlab.Eventually(t, node.Patience, func() error {
		if text, _ := os.ReadFile(path); string(text) != want.String() {
			return fmt.Errorf("%s has\n%.2000s\nwant\n%.2000s", path, text, &want)
		}
		return nil
	})
}

func TestFlowsOfEveryMode(t *testing.T) {
	const metadata = "203.0.113.80"
	dir := t.TempDir()
	n := node.NewDual(t, "flows.file: "+dir+"/file", "metadataAddresses: ["+metadata+", '"+netlab.IPv6.Say(metadata)+"']")
	open := node.Keys{"podAccess": "allow", "hostAccess": "deny"}
	pod := n.BootWorkload(t, "veth", "pod", open)
	netlab.Contains(t, n.Command("flows", "pod"), "is not recorded", "a list or a policy",
		"flows.record: all", "exit status 4")
	if pins, _ := filepath.Glob("/sys/fs/bpf/*/maps/record_*"); len(pins) > 0 {
		t.Errorf("a node without a recorded endpoint has %v", pins)
	}
	peers := func(f netlab.Family) map[string]*netlab.Namespace {
		return map[string]*netlab.Namespace{pod.AddrIn(f): pod.Namespace, f.Internet: n.Internet}
	}
	closed := func(f netlab.Family) []string { return []string{netlab.At(f.Host, 7), f.Say(metadata + ":7")} }
	want := map[string]int{}
	for _, f := range netlab.Families {
		want["deny ingress udp "+netlab.At(pod.AddrIn(f), 9)+" endpoint default"] = 2
		for peer, ns := range peers(f) {
			netlab.ServeTCP(t, ns, netlab.At(peer, 80))
			netlab.ServeTCP(t, ns, netlab.At(peer, 81))
			for port, line := range map[int]string{
				80: "allow egress tcp PEER endpoint egress[1]", 81: "deny egress tcp PEER endpoint default",
				7: "allow egress udp PEER endpoint egress[0]", 8: "deny egress udp PEER endpoint default",
			} {
				want[strings.Replace(line, "PEER", netlab.At(peer, port), 1)] = 2
			}
		}
		for _, to := range closed(f) {
			want["deny egress udp "+to+" firewall"] = 2
		}
	}
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		all = append(all, n.BootWorkload(t, kind, "w-"+kind, open))
		n.Confine(t, "w-"+kind, recordedPolicy)
	}
	trafficIn := func(f netlab.Family) {
		for _, w := range all {
			sendTo(t, netlab.ListenUDPIn(t, pod.Namespace, f.Family, 0), netlab.At(w.AddrIn(f), 9), 3)
			for _, to := range closed(f) {
				sendTo(t, netlab.ListenUDPIn(t, w.Namespace, f.Family, 0), to, 3)
			}
			for peer := range peers(f) {
				c := netlab.ListenUDPIn(t, w.Namespace, f.Family, 0)
				sendTo(t, c, netlab.At(peer, 7), 3)
				sendTo(t, c, netlab.At(peer, 8), 3)
				w.Do(t, func() {
					if _, err := net.DialTimeout("tcp", netlab.At(peer, 81), node.Patience); err == nil {
						t.Errorf("%s reaches %s:81", w.Endpoint.ContainerID, peer)
					}
				})
				netlab.MustConnect(t, w.Namespace, netlab.At(peer, 80))
			}
		}
	}
	traffic := func() { trafficIn(netlab.IPv4); trafficIn(netlab.IPv6) }
	followed, err := os.Create(dir + "/followed")
	netlab.Must(t, err)
	defer followed.Close()
	follower := exec.CommandContext(t.Context(), n.Daemon, "flows", "w-veth", "--follow", "-o", "json", "--config", n.Config)
	follower.Stdout = followed
	netlab.Must(t, follower.Start())
	traffic()
	wantLines(t, followed.Name(), n.FlowsOf(t, "w-veth"))
	n.Stop(t)
	traffic()
	n.Start(t)
	n.DoctorSilent(t)
	for _, w := range all {
		wantFlows(t, n, w.Endpoint.ContainerID, want)
		w.Stop()
		netlab.Must(t, w.CNI(t, n, "DEL"))
		n.WaitDeleted(t, w.Endpoint)
	}
	netlab.Must(t, follower.Wait())
	n.Kill(t)
	n.Start(t)
	for _, w := range all {
		wantFlows(t, n, w.Endpoint.ContainerID, want)
	}
	wantLines(t, followed.Name(), n.FlowsOf(t, "w-veth"))
	wantLines(t, dir+"/file", n.FlowsOf(t, ""))
	table := n.Command("flows", "--verdict", "deny", "--proto", "tcp", "--peer", netlab.InternetAddr, "--since", "1h")
	if netlab.Contains(t, table, "w-tap ", "deny  tcp  "+netlab.InternetAddr+":81 "); strings.Count(table, "endpoint default") != 2*len(all) {
		t.Errorf("want two lines for each endpoint:\n%s", table)
	}
}

func TestFlowsUnderStress(t *testing.T) {
	suite.Root(t)
	disk := t.TempDir()
	netlab.Must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=8k"))
	t.Cleanup(func() { netlab.Must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	n := node.New(t, node.PodPool, "flows: {record: all, file: "+disk+"/file}")
	w, quiet := n.BootWorkload(t, "veth", "w", nil), n.BootWorkload(t, "veth", "quiet", nil)
	server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")

	t.Run("revoked flow and repeated SYN", func(t *testing.T) {
		c := netlab.ListenUDP(t, w.Namespace, 0)
		netlab.ListenUDP(t, n.Internet, 80)
		sendTo(t, c, server, 3)
		want := map[string]int{"allow egress udp " + server + " no policy": 1}
		wantFlows(t, n, "w", want)
		n.Confine(t, "w", "egressDefault: deny")
		sendTo(t, c, server, 3)
		if out, err := w.Try("busybox", "nc", "-w2", netlab.InternetAddr, "80"); err == nil {
			t.Errorf("connected: %s", out)
		}
		want["deny egress udp "+server+" endpoint default revoked"], want["deny egress tcp "+server+" endpoint default"] = 1, 1
		wantFlows(t, n, "w", want)
	})
	t.Run("full disk", func(t *testing.T) {
		for range 100 {
			netlab.MustConnect(t, quiet.Namespace, server)
		}
		n.DoctorNames(t, disk+"/file", "no space left")
		netlab.Must(t, unix.Mount("", disk, "", unix.MS_REMOUNT, "size=64k"))
		wantLines(t, disk+"/file", n.FlowsOf(t, ""))
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	})
	t.Run("flood without mknetd", func(t *testing.T) {
		const flood = 70000
		n.Kill(t)
		for port := range 2 {
			c := netlab.ListenUDP(t, w.Namespace, 1000+port)
			for i := range flood / 2 {
				sendTo(t, c, fmt.Sprint(quiet.Addr(), ":", 100+i), 1)
			}
		}
		for range 100 {
			netlab.MustConnect(t, quiet.Namespace, server)
		}
		n.Start(t)
		wantFlows(t, n, "quiet", map[string]int{"allow egress tcp " + server + " no policy": 200})
		flows := n.FlowsOf(t, "w")[3:]
		lost := flows[len(flows)-1].Count
		if lost == 0 || len(flows)-1+int(lost) != flood {
			t.Errorf("%d records and %d lost, want %d together", len(flows)-1, lost, flood)
		}
		netlab.Contains(t, n.Command("flows", "w", "--suggest", "--port", "80"), fmt.Sprintf("# warning: %d records were lost", lost))
	})
}
