package repair

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// Each rtnetlink request of ADD, CHECK and DEL fails once with EBUSY, for a child and for a
// pod.
func TestBusyNetlink(t *testing.T) {
	n := node.Prepare(t, "pools: [{name: pods, prefix: 10.91.0.0/24}]", "auditInterval: 10h")
	s := supervise(t, n)
	for _, mode := range []endpoint.Mode{endpoint.Multikernel, endpoint.Veth} {
		t.Run(string(mode), func(t *testing.T) { busyNetlink(t, n, s, mode) })
	}
	n.DoctorSilent(t)
}

func busyNetlink(t *testing.T, n *node.Node, s *supervisor, mode endpoint.Mode) {
	pod := netlab.New(t)
	c := n.Client(t)
	add := func() (endpoint.Endpoint, error) {
		ctx, cancel := context.WithTimeout(t.Context(), node.Patience)
		defer cancel()
		return c.CreateEndpoint(ctx, api.CreateRequest{
			Attachment: endpoint.Attachment{Network: node.Network, ContainerID: "c1", IfName: "eth0"},
			Mode:       mode, NetnsPath: pod.Path(),
		}, nil)
	}
	check := func(ep endpoint.Endpoint) error {
		ctx, cancel := context.WithTimeout(t.Context(), node.Patience)
		defer cancel()
		_, err := c.CheckEndpoint(ctx, ep.Generation, api.Selector{})
		return err
	}
	remove := func(ep endpoint.Endpoint) error {
		ctx, cancel := context.WithTimeout(t.Context(), node.Patience)
		defer cancel()
		_, err := c.DeleteEndpoint(ctx, ep.Generation)
		return err
	}
	ep, err := add() // makes the objects that all endpoints share
	if err != nil {
		t.Fatal(err)
	}
	if err := remove(ep); err != nil {
		t.Fatal(err)
	}
	rules := netlab.Ruleset(t)
	refused := s.walk(t, "ADD", unix.EBUSY, func(stop func() *request) error {
		ep, err := add()
		stop()
		if err == nil {
			if err := check(ep); err != nil {
				t.Errorf("CHECK after an ADD that worked: %v", err)
			}
			if err := remove(ep); err != nil {
				t.Errorf("DEL after an ADD that worked: %v", err)
			}
		}
		nothingOf(t, n, pod, rules)
		return err
	})
	if ep, err = add(); err != nil {
		t.Fatal(err)
	}
	refused += s.walk(t, "CHECK", unix.EBUSY, func(func() *request) error { return check(ep) })
	refused += s.walk(t, "DEL", unix.EBUSY, func(stop func() *request) error {
		err := remove(ep)
		stop()
		if again := remove(ep); again != nil {
			t.Errorf("second DEL: %v", again)
		}
		nothingOf(t, n, pod, rules)
		var failed error
		if ep, failed = add(); failed != nil {
			t.Fatal(failed)
		}
		return err
	})
	if err := remove(ep); err != nil {
		t.Error(err)
	}
	n.DoctorSilent(t)
	t.Logf("%d requests refused", refused)
}

// Each request of a start fails once with EBUSY.
func TestBusyNetlinkAtStart(t *testing.T) {
	suite.Target(t, "sweep")
	n := node.New(t, "auditInterval: 10h")
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	n.Stop(t)
	refused, served := 0, 0
	for i := 1; ; i++ {
		_, from := logSince(t, n, 0)
		var stop func() *request
		_, ended := superviseWith(t, n, func(s *supervisor) { stop = s.failNth(i, unix.EBUSY) })
		failed := stop()
		if ended != nil {
			if refused++; refused == 1 {
				n.DoctorNames(t, "No container can start")
			}
			if said, _ := logSince(t, n, from); !strings.Contains(said, "device or resource busy") {
				t.Errorf("request %d (%v): mknetd does not say why it ended:\n%s", i, failed, said)
			}
			continue
		}
		served++
		netlab.Eventually(t, node.Patience, func() error { return n.Check(t, ep) })
		if failed == nil {
			break
		}
		n.Stop(t)
	}
	if refused == 0 || served < 2 {
		t.Errorf("mknetd ended %d times and served %d times", refused, served)
	}
	n.AwaitRepair(t)
	n.DoctorSilent(t)
}

// Links change in the namespace while mknetd lists them. The kernel then marks the list as
// inconsistent (NLM_F_DUMP_INTR).
func TestInterruptedDumps(t *testing.T) {
	n := node.Prepare(t)
	s := supervise(t, n)
	pod := netlab.New(t)
	for i := range 40 { // one message cannot hold them all
		pod.Run(t, "ip", "link", "add", fmt.Sprintf("many%d", i), "type", "veth", "peer", "name", fmt.Sprintf("more%d", i))
	}
	rules := netlab.Ruleset(t)
	// Audits list links too, above all after the start. So the lowest of several counts is that of an ADD.
	lists := math.MaxInt
	for _, most := range []int{0, 0, 0, 3, 1000} {
		stop := s.interruptDumps(t, pod, most)
		call := node.Call{Verb: "ADD", ContainerID: "c1", Netns: pod.Path(), IfName: "eth0"}
		_, err := n.CNI(t, call)
		got := stop()
		t.Logf("%d lists of links, %d interrupted: %v", got, min(most, got), err)
		switch most {
		case 0:
			lists = min(lists, got)
			fallthrough
		case 3:
			if err != nil || got < lists+most {
				t.Errorf("%d of %d lists interrupted: %v; want an ADD that works and repeats each", most, got, err)
			}
			call.Verb = "DEL"
			if _, err := n.CNI(t, call); err != nil {
				t.Errorf("DEL: %v", err)
			}
		default:
			node.WantCode(t, err, 11, "results may be incomplete or inconsistent")
		}
		nothingOf(t, n, pod, rules)
	}
	n.DoctorSilent(t)
}
