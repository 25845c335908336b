package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

// This file has ADD and DEL where they cost more: on a disk, beside many connections, on an empty
// node, and within `mknetd run`.

var callKinds = []string{mknet, tap, child, ptp}

func milliseconds(measure, head string) report.Column {
	return report.Column{Measure: measure, Head: head, Format: "%.1f", Unit: "ms", Compare: true}
}

func ratio(measure, head string) report.Column {
	return report.Column{Measure: measure, Head: head, Format: "%.2f", Unit: "x"}
}

// table measures nodes with so many endpoints in turn. The names of its figures begin with part.
func (b podBenchmark) table(o options, part string, endpoints int) (figures report.Figures, err error) {
	kinds := slices.DeleteFunc(slices.Clone(b.kinds), func(kind string) bool { return !o.wants(kind) })
	rounds, err := o.measureNodes(kinds, endpoints-2, b.measures...)
	figures.Compare(rounds, part, b.base, kinds, b.columns)
	figures.Judge(b.goals)
	for i := range figures {
		figures[i].Name = part + "." + figures[i].Name
	}
	return figures, err
}

func benchDisk(o options) (_ report.Figures, err error) {
	var fs unix.Statfs_t
	if unix.Statfs(o.disk, &fs) != nil || fs.Type == unix.TMPFS_MAGIC {
		return nil, fmt.Errorf("-disk %s: want a directory on a disk", o.disk)
	}
	if o.state, err = os.MkdirTemp(o.disk, "mknet-bench-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(o.state)
	o.rounds *= 2
	return podBenchmark{kinds: callKinds, measures: podCalls.measures, columns: podCalls.columns, base: ptp}.table(o, "disk", 3)
}

// mountState puts the files of mknetd, the plugins and libcni below dir.
func mountState(dir string) error {
	for _, at := range []string{nodeDir + "/state", nodeDir + "/cni", "/var/lib/cni", "/var/lib/mknet"} {
		from, err := os.MkdirTemp(dir, "")
		if err := errors.Join(err, os.MkdirAll(at, 0o700), unix.Mount(from, at, "", unix.MS_BIND, "")); err != nil {
			return fmt.Errorf("put %s on the disk: %w", at, err)
		}
	}
	return nil
}

const busyConnections = 50_000

func benchBusy(o options) (report.Figures, error) {
	return podBenchmark{
		kinds: callKinds, measures: []string{"busy-calls"}, base: ptp,
		columns: []report.Column{
			milliseconds("add", "ADD ms"), ratio("add-growth", "times empty"), ratio("add-daemon-growth", "mknetd's cpu, times empty"),
			milliseconds("add-used", "ADD of a used address"), ratio("add-used-growth", "times empty"),
			milliseconds("del", "DEL ms"), ratio("del-growth", "times empty"),
		},
		goals: map[string]report.Goal{"mknet.add-growth": atMost(1.3), "mknet.add-daemon-growth": atMost(1.3), "mknet.add-used-growth": atMost(1.3)},
	}.table(o, "busy", 3)
}

// busyCalls measures without and then with the connections. Two nodes would not do, because all
// namespaces share the kernel's table.
func (n *node) busyCalls(window time.Duration, s report.Sample) error {
	empty := report.Sample{}
	err := errors.Join(beginFlows(1), n.singleCalls(window, empty), n.addUsed(empty),
		beginFlows(busyConnections), n.singleCalls(window, s), n.addUsed(s))
	count, _ := netlab.Try("conntrack", "-C")
	if have, _ := strconv.Atoi(strings.TrimSpace(count)); have < busyConnections {
		err = errors.Join(err, fmt.Errorf("conntrack has %q entries, want %d", count, busyConnections))
	}
	for _, name := range []string{"add", "add-daemon", "add-used", "del"} {
		if empty[name] > 0 {
			s[name+"-growth"] = s[name] / empty[name]
		}
	}
	_, flushed := netlab.Try("conntrack", "-F")
	return errors.Join(err, flushed)
}

// beginFlows sends one datagram to each of so many addresses of the node's loopback.
func beginFlows(count int) error {
	c, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return err
	}
	defer c.Close()
	for i := 0; i < count && err == nil; i++ {
		_, err = c.WriteToUDP(nil, &net.UDPAddr{IP: net.IPv4(127, 1, byte(i>>8), byte(i)), Port: c.LocalAddr().(*net.UDPAddr).Port})
	}
	return err
}

// addUsed times an ADD that asks for an address with a conntrack entry.
func (n *node) addUsed(s report.Sample) error {
	const pod = "used"
	if err := netlab.MakeNamespace(pod); err != nil {
		return err
	}
	addr, err := n.add(pod)
	if err := errors.Join(err, n.del(pod)); err != nil {
		return err
	}
	c, err := net.Dial("udp4", netlab.At(addr, 9))
	if err != nil {
		return err
	}
	defer c.Close()
	_, sent := c.Write(nil)
	s["add-used"], err = timed(func() error { _, err := n.add(pod, [2]string{"IP", addr}); return err })
	return errors.Join(sent, err, n.del(pod), netlab.RemoveNamespace(pod))
}

func benchFirst(o options) (report.Figures, error) {
	o.rounds *= 5
	return podBenchmark{
		kinds: []string{child, timedChild, ptp}, measures: []string{"first-calls"}, base: ptp,
		columns: []report.Column{
			milliseconds("add-first", "first ADD ms"), milliseconds("add-second", "second"), milliseconds("del-first", "last DEL ms"),
			milliseconds("del-second", "the one before"), ratio("iptables", "iptables, first times second"),
		},
		goals: map[string]report.Goal{timedChild + ".iptables": atMost(1.5)},
	}.table(o, "first", 0)
}

// iptablesLog has the microseconds of each call of iptables, after timeIptables.
const iptablesLog = nodeDir + "/iptables.log"

// timeIptables puts a script before iptables. That slows a call, so only the kind timedChild has it.
func timeIptables() error {
	const dir = nodeDir + "/timed"
	const script = "#!/bin/bash\nbegin=${EPOCHREALTIME/[.,]}\n%q \"$@\"\nstatus=$?\necho $((${EPOCHREALTIME/[.,]} - begin)) >>%s\nexit $status\n"
	err := os.Mkdir(dir, 0o755)
	for _, name := range []string{"iptables", "iptables-restore"} {
		path, missing := exec.LookPath(name)
		err = errors.Join(err, missing, os.WriteFile(dir+"/"+name, fmt.Appendf(nil, script, path, iptablesLog), 0o755))
	}
	return errors.Join(err, os.Setenv("PATH", dir+":"+os.Getenv("PATH")))
}

func iptablesTime() (sum float64) {
	text, _ := os.ReadFile(iptablesLog) // other kinds have none
	for field := range strings.FieldsSeq(string(text)) {
		took, _ := strconv.ParseFloat(field, 64)
		sum += took
	}
	return sum
}

// firstCalls adds two endpoints to an empty node, and deletes them.
func (n *node) firstCalls(_ time.Duration, s report.Sample) (err error) {
	pods, iptables := []string{"first", "second"}, []float64{}
	if err := errors.Join(netlab.MakeNamespace(pods[0]), netlab.MakeNamespace(pods[1]), internet.Settle()); err != nil {
		return err
	}
	for _, pod := range pods {
		before := iptablesTime()
		if s["add-"+pod], err = timed(func() error { _, err := n.add(pod); return err }); err != nil {
			return err
		}
		iptables = append(iptables, iptablesTime()-before)
	}
	for _, pod := range slices.Backward(pods) {
		if s["del-"+pod], err = timed(func() error { return n.del(pod) }); err != nil {
			return err
		}
	}
	if n.name == timedChild {
		clear(s)
		s["iptables"] = iptables[0] / iptables[1]
	}
	return errors.Join(netlab.RemoveNamespace(pods[0]), netlab.RemoveNamespace(pods[1]))
}

func benchRun(o options) (figures report.Figures, err error) {
	o.policy, o.rounds = false, 5*o.rounds
	n, err := o.startNode(mknet, 0)
	if err != nil {
		return nil, err
	}
	defer n.Close()
	starters := []string{"mknetd-run", "mknetd-run-strict", "pasta", "unshare"}
	rounds, err := o.measure(starters, func(name string) (s report.Sample, err error) {
		return s, n.Ask(nodeRequest{Measures: []string{name}}, &s)
	})
	figures.Compare(rounds, "run", "pasta", starters, []report.Column{milliseconds("true", "true, ms")})
	return figures, err
}

// startsTrue returns a measure for a command that runs true(1) in a new network.
func startsTrue(program string, args ...string) func(*node, time.Duration, report.Sample) error {
	return func(_ *node, _ time.Duration, s report.Sample) (err error) {
		if err := internet.Settle(); err != nil {
			return err
		}
		s["true"], err = timed(func() error { _, err := netlab.Try(program, append(args, "--", "true")...); return err })
		return err
	}
}

func runsTrue(flags ...string) func(*node, time.Duration, report.Sample) error {
	return func(n *node, window time.Duration, s report.Sample) error {
		args := append([]string{"run", "--config", nodeDir + "/config.yaml"}, flags...)
		return startsTrue(filepath.Join(n.bin, "mknetd"), args...)(n, window, s)
	}
}
