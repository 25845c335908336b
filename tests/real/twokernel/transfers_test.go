//go:build twokernel

package twokernel

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

const (
	internetAddr6 = "2001:db8:51::1"
	// transferBytes is enough to use the window several times, and takes about a second without KVM.
	transferBytes = 4 << 20
	// anySegments is the kernel's default for gso_max_segs.
	anySegments = 65535
	// preferLargePackets is needed because TCP chooses small packets for a slow link. BBR would ignore the minimum.
	preferLargePackets = "sysctl -w net.ipv4.tcp_congestion_control=reno net.ipv4.tcp_min_tso_segs=40"
)

// transferServers adds IPv6 to the internet. Port 5001 sends the file `data`, 5002 replies with the hash of its
// input, and 5003 sends without end. The uplink completes the child's checksums, so the server verifies them.
var transferServers = fmt.Sprintf(`set -e
ip -n internet addr add %[1]s/64 dev inet0 nodad
ip addr add 2001:db8:51::10/64 dev up0 nodad
ip -6 route add default via %[1]s
ethtool -K up0 tx off
ip netns exec internet %[3]s
head -c %[2]d /dev/urandom > data
ip netns exec internet socat -U -b 262144 TCP6-LISTEN:5001,fork,ipv6only=0 OPEN:data &> download.log &
ip netns exec internet socat -t 3600 TCP6-LISTEN:5002,fork,ipv6only=0 EXEC:md5sum &> upload.log &
ip netns exec internet socat -U -b 262144 TCP-LISTEN:5003,fork OPEN:/dev/zero &> endless.log &`,
	internetAddr6, transferBytes, preferLargePackets)

// agentPriorities prints each pair of nice value and policy that a thread of the agent has. See proc_pid_stat(5).
const agentPriorities = `cat /proc/1/task/*/stat | cut -d ' ' -f 19,41 | sort -u | sed 's/.*/<&>/' | tr -d '\n'`

func TestTransfers(t *testing.T)             { testTransfers(t, ".", ".") }
func TestTransfersWithOldShim(t *testing.T)  { testTransfers(t, "release", ".") }
func TestTransfersWithOldAgent(t *testing.T) { testTransfers(t, ".", "release") }

// testTransfers boots a child with a plain link, and one with a sealed link. The directories are below bin.
func testTransfers(t *testing.T, shimDir, agentDir string) {
	netlab.Must(t, netlab.HideKVM()) // a faster transfer may end before the link counts as busy
	h := privateHost(t)
	h.do("(" + transferServers + "\n)")
	h.write("/etc/mknetd/config.yaml", "childPool6: fd00:30::/64")
	h.serve("mknetd")
	netlab.Must(t, netlab.EmptyDirectory(project, 0o755))
	bin := binDir(t)
	shim := bin + "/" + shimDir + "/mk-shim"
	agent := bin + "/" + agentDir + "/mk-agent"
	// mknetd takes the programs that lie beside it.
	h.do(fmt.Sprintf("cp %s %s/vhost-device-vsock /run/sbin", agent, bin))

	for _, sealed := range []bool{false, true} {
		t.Run(fmt.Sprint("sealed=", sealed), func(t *testing.T) {
			l := transferLab{host: &host{t: t, shell: h.shell, kernel: h.kernel}}
			l.host.write("/run/sbin/mk-shim", fmt.Sprintf("#!/bin/sh\nexec %s \"$@\" --sealed=%t", shim, sealed))
			l.child = l.host.shellInChild()
			l.host.do("cmp /proc/$(busybox pidof mk-shim)/exe " + shim)
			l.child.do("md5sum < /proc/1/exe", l.host.do("md5sum < "+agent))
			l.child.do(preferLargePackets)
			for _, segments := range []int{anySegments, 1} {
				l.transferAll(segments)
			}
			l.wantSession(sealed)
			l.child.do("nstat -asz TcpInCsumErrors | tr -s ' '", "TcpInCsumErrors 0 ")
			l.host.do("ip netns exec internet nstat -asz TcpInCsumErrors | tr -s ' '", "TcpInCsumErrors 0 ")
			// Under emulation, a sealed link may be too slow to count as busy. An agent of 0.10 needs two lanes for that.
			if !sealed && agentDir == "." {
				l.child.do("ip link show mkn0", "qdisc pfifo ", "qlen 1000")
				l.checkPriorities()
			}
			_, _, _ = l.child.shell.Run("exit 0", patience) // no reply comes
			netlab.Must(t, l.child.shell.Wait())
		})
	}
}

// shellInChild starts a job of root under `run --child`, which may reach the internet's servers.
func (h *host) shellInChild() *host {
	h.t.Helper()
	namespaces := fmt.Sprintf("/proc/%d/ns/", h.shell.Cmd.Process.Pid)
	log := strings.TrimSpace(h.do("pwd")) + "/child.log"
	shell, err := process.StartShell(log, exec.Command("nsenter",
		"--pid="+namespaces+"pid_for_children", "--mount="+namespaces+"mnt", "env", "-C", project,
		"/run/sbin/mknetd", "run", "--child", "--kernel", h.kernel+"/..", "--boot-timeout", "0", "-u", "root",
		"--allow", internetAddr+":5001-5003", "--allow", "["+internetAddr6+"]:5001-5003",
		"--", "bash", "-o", "pipefail"))
	netlab.Must(h.t, err)
	h.t.Cleanup(shell.Kill)
	child := &host{t: h.t, shell: shell}
	h.t.Log("the child runs Linux " + child.do("uname -r"))
	return child
}

// transferLab has a shell at each end of the link.
type transferLab struct{ host, child *host }

// wantSession checks the running shim.
func (l transferLab) wantSession(sealed bool) {
	t := l.host.t
	t.Helper()
	var shims []struct {
		Sealed   bool
		Counters struct{ Sessions int }
	}
	stats := l.host.do("mk-shim stats -o json")
	netlab.Must(t, json.Unmarshal([]byte(stats), &shims))
	if len(shims) != 1 || shims[0].Sealed != sealed || shims[0].Counters.Sessions != 1 {
		t.Errorf("want the first session, with sealed=%t:\n%s", sealed, stats)
	}
}

// limitSegments sets the most segments in a packet, at both ends. Single segments of the server also get complete
// checksums, as from a NIC. Large packets cannot, because a veth has TSO only with checksum offload.
func (l transferLab) limitSegments(segments int) {
	l.host.t.Helper()
	offload := "on"
	if segments == 1 {
		offload = "off"
	}
	l.child.do(fmt.Sprint("ip link set mkn0 gso_max_segs ", segments))
	l.host.do(fmt.Sprint("ip -n internet link set inet0 gso_max_segs ", segments))
	l.host.do("ip netns exec internet ethtool -K inet0 tx " + offload)
}

// transferAll moves the file each way in each family.
func (l transferLab) transferAll(segments int) {
	l.host.t.Helper()
	l.limitSegments(segments)
	hash := l.host.do("md5sum < data")
	for _, server := range []string{internetAddr, "[" + internetAddr6 + "]"} {
		l.transfer(segments, "ip netns exec internet cat /sys/class/net/inet0/statistics/tx_packets", l.host,
			"socat -u -b 262144 TCP:"+server+":5001 CREATE:/tmp/data && md5sum < /tmp/data", hash)
		l.transfer(segments, "cat /sys/class/net/mkn0/statistics/tx_packets", l.child,
			"socat -t 3600 -b 262144 - TCP:"+server+":5002 < /tmp/data", hash)
	}
}

// transfer runs a script in the child, which must print the hash. The sender's counter proves the size of the packets.
func (l transferLab) transfer(segments int, counter string, sender *host, script, hash string) {
	t := l.host.t
	t.Helper()
	before := sender.number(counter)
	begin := time.Now()
	l.child.do(script, hash)
	took := time.Since(begin).Round(time.Millisecond)
	packets := sender.number(counter) - before
	t.Logf("%s: %d packets in %s", script, packets, took)
	small := packets >= transferBytes/1500
	if small != (segments == 1) {
		t.Errorf("%s: %d bytes took %d packets with gso_max_segs %d", script, transferBytes, packets, segments)
	}
}

func (h *host) number(script string) int {
	h.t.Helper()
	n, err := strconv.Atoi(strings.TrimSpace(h.do(script)))
	netlab.Must(h.t, err)
	return n
}

// checkPriorities checks that only the agent has a raised priority, and only during bulk traffic.
func (l transferLab) checkPriorities() {
	const usual, raised = "<0 0>", "<-15 3>" // SCHED_NORMAL is 0, and SCHED_BATCH 3
	l.host.t.Helper()
	l.limitSegments(anySegments)
	l.child.do("socat -u -b 262144 TCP:" + internetAddr + ":5003 /dev/null & download=$!")
	l.child.await(agentPriorities, raised)
	l.child.do(`echo "<$(cut -d ' ' -f 19,41 /proc/$$/stat)>"`, usual)
	l.child.do("kill $download; wait $download; true")
	l.child.await(`echo "only $(`+agentPriorities+`)."`, "only "+usual+".")
}
