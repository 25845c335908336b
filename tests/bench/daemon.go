package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

// nodeMeasures are the measures of `make bench ONLY=node`, and those of a pod's way out.
var nodeMeasures = map[string]func(*node, time.Duration, report.Sample) error{
	"parallel-calls": (*node).parallelCalls, "single-calls": (*node).singleCalls, "requests": (*node).requests, "streams": (*node).streams,
	"doctor": (*node).doctor, "top": (*node).top, "idle-cpu": (*node).idleCPU, "idle-memory": (*node).memory,
	"busy-calls": (*node).busyCalls, "first-calls": (*node).firstCalls, "kernel-memory": (*node).kernelMemory,
	"mknetd-run": runsTrue(), "mknetd-run-strict": runsTrue("--strict"), "start-cpu": (*node).startCPU,
	"pasta": startsTrue("pasta", "--config-net", "--quiet", "--runas", "0"), "unshare": startsTrue("unshare", "--net"),
	requestCPU: costOut(requestCPU), connectionCPU: costOut(connectionCPU),
	uploadCPU: costOut(uploadCPU), downloadCPU: costOut(downloadCPU),
	betweenCPU: (*node).costBetweenPods, hostCPU: (*node).costOfHost,
}

// useNode gives mknetd a policy and its CNI list, and the host a connection. Without a conntrack
// entry the kernel would skip the flushes of ADD and DEL.
func (n *node) useNode() error {
	_, list, _, err := n.network("")
	if err != nil {
		return err
	}
	const lists = "/etc/cni/net.d" // each ADD reads them
	if err := errors.Join(applyACL(n, 128), os.MkdirAll(lists, 0o755), os.WriteFile(lists+"/10-bench.conflist", list.Bytes, 0o644)); err != nil {
		return err
	}
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	c, err := net.Dial("tcp4", l.Addr().String())
	n.sockets = append(n.sockets, l, c)
	return err
}

func (n *node) mknetd(args ...string) (string, error) {
	return netlab.Try(filepath.Join(n.bin, "mknetd"), append(args, "--config", nodeDir+"/config.yaml")...)
}

// doctor fails unless the node is sound and all endpoints have the policy.
func (n *node) doctor(_ time.Duration, s report.Sample) error {
	begin := time.Now()
	out, err := n.mknetd("doctor", "-o", "json")
	s["doctor"] = time.Since(begin).Seconds()
	var found []struct{ Check, What string }
	if json.Unmarshal([]byte(out), &found) != nil {
		return fmt.Errorf("doctor lists no findings: %w", err)
	}
	for _, f := range found { // others are expected: no child runs, for example
		if slices.Contains([]string{"daemon", "health", "objects"}, f.Check) {
			return errors.New(f.What)
		}
	}
	out, err = n.mknetd("bpf", "dump", "policy_points")
	for _, addr := range n.pods {
		if err == nil && !strings.Contains(out, addr) {
			return fmt.Errorf("%s has no policy", addr)
		}
	}
	return err
}

// top times one page of `mknetd top`, and fails unless it has all endpoints.
func (n *node) top(_ time.Duration, s report.Sample) error {
	begin := time.Now()
	out, err := n.mknetd("top", "--pages", "1", "--limit", "0")
	s["top"] = time.Since(begin).Seconds()
	if rows := strings.Count(out, "/eth0"); err == nil && rows < len(n.pods) {
		return fmt.Errorf("top shows %d of %d endpoints", rows, len(n.pods))
	}
	return err
}

func (n *node) idleCPU(window time.Duration, s report.Sample) error {
	before, err1 := processorTime(n.daemon)
	time.Sleep(window)
	after, err2 := processorTime(n.daemon)
	s["idle-cpu"] = 100 * float64(after-before) / float64(window)
	return errors.Join(err1, err2)
}

func (n *node) memory(_ time.Duration, s report.Sample) error {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.daemon.Process.Pid))
	if err != nil {
		return err
	}
	var mapped, resident, ofFiles int
	_, err = fmt.Sscan(string(text), &mapped, &resident, &ofFiles)
	s["private-memory"] = float64((resident-ofFiles)*os.Getpagesize()) / (1 << 20)
	s["idle-memory"] = float64(resident*os.Getpagesize()) / (1 << 20)
	return err
}
