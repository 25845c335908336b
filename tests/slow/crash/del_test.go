package crash

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// mknetd dies during a DEL, and the next one finishes it without a caller. With
// MKNET_STORIES it dies after each object, else after the first link.
func TestKilledDuringDEL(t *testing.T) {
	suite.Target(t, "crash")
	t.Setenv("MKNET_PROGRAMS", crashPrograms(t))
	n := node.Prepare(t, node.DualPodPool, node.ChildPool6, "auditInterval: 0s")
	netlab.Veth(t, netlab.End{Link: "mk-web-0"}, netlab.End{NS: netlab.New(t), Link: "ens1"})
	add := func(mode endpoint.Mode) (endpoint.Endpoint, *netlab.Namespace) {
		config, ns := map[string]any{"mode": mode}, netlab.New(t)
		switch mode {
		case endpoint.Tap:
			config["guest"] = map[string]any{"address": "10.0.0.2/30", "gateway": "10.0.0.1", "mac": "06:00:00:00:00:02", "gatewayMAC": "06:00:00:00:00:01"}
		case endpoint.Netdev:
			config["device"] = "mk-web-0"
		}
		n.AddResult(t, node.Call{ContainerID: ns.Name, Netns: ns.Path(), IfName: "eth0", Config: config})
		return n.List(t)[0], ns
	}
	type death struct {
		mode  endpoint.Mode
		point string
	}
	var deaths []death
	trace := filepath.Join(n.Dir, "trace")
	n.Start(t, "MKNET_CRASH_TRACE="+trace)
	for _, mode := range endpoint.Modes() {
		ep, _ := add(mode)
		before := len(visitsIn(t, trace))
		if _, err := n.Client(t).DeleteEndpoint(t.Context(), ep.Generation); err != nil {
			t.Fatal(err)
		}
		visits := slices.DeleteFunc(visitsIn(t, trace)[before:], func(v string) bool { return !strings.HasPrefix(v, "engine.object-removed") })
		firstLink := slices.IndexFunc(visits, func(v string) bool { return strings.Contains(v, "-link-") })
		if firstLink < 0 {
			t.Fatalf("a DEL of mode %s visits only %v", mode, visits)
		}
		for i, v := range visits {
			if point, _, _ := strings.Cut(v, "#"); i == firstLink || suite.IsLong() {
				deaths = append(deaths, death{mode, point})
			}
		}
	}
	for _, d := range deaths {
		t.Log(d)
		n.Kill(t)
		n.Start(t, "MKNET_CRASH="+d.point)
		ep, ns := add(d.mode)
		client, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		c := n.Client(t)
		go func() { _, err := c.DeleteEndpoint(client, ep.Generation); ended <- err }()
		n.WaitDead(t)
		cancel()
		if <-ended == nil {
			t.Fatal("the DEL has ended before the crash")
		}
		if filters := netlab.Run(t, "tc", "filter", "show", "dev", "mk-web-0", "ingress"); !strings.Contains(filters, "mknet-closed") {
			t.Errorf("the borrowed device is not closed:\n%s", filters)
		}
		n.Start(t)
		n.WaitDeleted(t, ep)
		node.Gone(t, ep)
		n.CheckRecords(t)
		if links, err := netlab.LinksIn(ns.Path()); err != nil || len(links) > 1 {
			t.Errorf("the namespace still has %v (%v)", links, err)
		}
	}
}
