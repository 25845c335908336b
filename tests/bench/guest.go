package main

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

const guestMAC = "06:00:00:00:00:02"

var tapList = []map[string]any{{"type": "mk-cni", "mode": "tap", "runtimeConfig": map[string]any{"mac": guestMAC}}}

// removeChecks stops mknetd, and removes its programs and all its rules except NAT.
func removeChecks(n *node) error {
	if err := n.daemon.Stop(); err != nil {
		return err
	}
	_, err := netlab.Try("sh", "-ec", `
		for table in mknet raw filter security; do nft delete table ip $table; done
		for link in /sys/class/net/mkv*; do tc qdisc del dev "${link##*/}" clsact; done`)
	return err
}

// boot gives the newest endpoint a workload, because its rules are the last of their chains.
// A namespace plays a guest's kernel, and a process its VMM or its shim.
func (n *node) boot() error {
	last := len(n.pods) - 1
	sandbox, addr := fmt.Sprintf("p%d", last), netip.MustParseAddr(n.pods[last])
	link, flags, gateway, mac := "tap0", uint16(unix.IFF_TAP), addr.Prev(), " address "+guestMAC
	switch n.name {
	case mknet:
		n.workload = sandbox
		return nil
	case child:
		link, flags, mac = "eth0", unix.IFF_TUN|unix.IFF_MULTI_QUEUE, ""
	case ptp:
		gateway = netip.MustParsePrefix(subnet).Addr().Next()
		if err := redirectToTAP(sandbox); err != nil {
			return err
		}
	}
	n.workload = "guest"
	if err := netlab.MakeNamespace(n.workload); err != nil {
		return err
	}
	outer, err1 := (&netlab.Namespace{Name: sandbox}).OpenQueue(link, flags)
	inner, err2 := (&netlab.Namespace{Name: n.workload}).OpenQueue("ens1", flags)
	defer outer.Close()
	defer inner.Close()
	err := errors.Join(err1, err2, ip(
		"-n guest link set ens1 up txqueuelen 10000"+mac,
		"-n guest addr add "+addr.String()+" dev ens1",
		"-n guest route add default via "+gateway.String()+" dev ens1 onlink"))
	if err != nil {
		return err
	}
	cmd := pinned(sandbox, "vmm")
	cmd.ExtraFiles, cmd.Stderr = []*os.File{outer, inner}, os.Stderr
	n.vmm, err = process.Start("", cmd)
	return err
}

// redirectToTAP makes the TAP and the two filters of the plugin tc-redirect-tap.
func redirectToTAP(sandbox string) error {
	_, err := netlab.TryIn("/run/netns/"+sandbox, "sh", "-ec", `
		redirect() {
			tc qdisc add dev $1 ingress
			tc filter add dev $1 ingress protocol all u32 match u32 0 0 action mirred egress redirect dev $2
		}
		ip tuntap add tap0 mode tap vnet_hdr
		ip link set tap0 up
		ip link set eth0 address `+guestMAC+`
		redirect eth0 tap0
		redirect tap0 eth0`)
	return err
}

// pinned runs a side process in a namespace. All of them use the first CPU, because waking
// another one would cost time.
func pinned(ns, line string) *exec.Cmd {
	return inside(ns, "taskset", append([]string{"-c", "0", self, side.Command}, strings.Fields(line)...)...)
}

// abroad measures TCP between the workload and another machine. The CPU time includes the
// VMM's, because the host forwards a guest's packet during the VMM's write.
func (n *node) abroad(client, server string, window time.Duration) (r side.Result, err error) {
	if n.workload == "" {
		if err := n.boot(); err != nil {
			return r, fmt.Errorf("boot the guest: %w", err)
		}
	}
	before, length := ownTime(n.vmm), " -for "+window.String()
	r, err = side.Pair(pinned("internet", "tcp -listen -as "+server+length), pinned(n.workload, "tcp -to "+netlab.InternetAddr+" -as "+client+length))
	r.CPUSeconds += (ownTime(n.vmm) - before).Seconds()
	return r, err
}

func (n *node) requests(window time.Duration, s report.Sample) error {
	r, err := n.abroad("ask", "echo", window)
	s["packet"] = 1e6 * r.CPUSeconds / float64(2*max(r.Count, 1))
	return err
}

func (n *node) streams(window time.Duration, s report.Sample) error {
	out, err1 := n.abroad("source", "sink", window)
	in, err2 := n.abroad("sink", "source", window)
	s["stream-cpu"] = (out.CPUSeconds + in.CPUSeconds) / max((out.Bits+in.Bits)/1e9, 1e-9)
	s["stream"] = (out.BitsPerSecond + in.BitsPerSecond) / 2e9
	return errors.Join(err1, err2)
}

// ownTime is processorTime without children and without rounding; 0 without a process.
func ownTime(p *process.Process) time.Duration {
	if p == nil {
		return 0
	}
	return timeOfPID(p.Process.Pid)
}

func timeOfPID(pid int) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(int32(^pid<<3|2), &t) // clock_getcpuclockid(3)
	return time.Duration(t.Nano())
}
