package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

const (
	restartCallers = 4
	restarts       = 4
)

// mknetd restarts several times while runtimes call every verb and start shims. The calls
// wait for it, and no packet is lost.
func TestRestartsUnderLoad(t *testing.T) {
	n := node.New(t, "quarantine: 0s")
	child, joined := n.Boot(t, n.Add(t, "c1", netlab.New(t), "eth0"), "g1"), n.Add(t, "c2", netlab.New(t), "eth0")
	pings := netlab.StartPings(t, child.Namespace)
	pings.FirstAnswer(t, node.Patience)

	var judge restartJudge
	var stop atomic.Bool
	var calls atomic.Int64
	var callers sync.WaitGroup
	var living sync.RWMutex
	for i := range restartCallers {
		callers.Go(func() {
			for round := 0; !stop.Load() && !t.Failed(); round++ {
				living.RLock()
				calls.Add(int64(lifeOfAPod(t, n, &judge, fmt.Sprintf("caller%d-%d", i, round))))
				living.RUnlock()
			}
		})
	}
	callers.Go(func() {
		ep := child.Endpoint
		for round := 0; !stop.Load() && !t.Failed(); round++ {
			judge.callCNI(t, "CHECK", ep.ContainerID, func() error { return n.Check(t, ep) })
			calls.Add(1)
		}
	})
	other := n.BootAlone(t, joined, "g1")
	callers.Go(func() {
		for !stop.Load() && !t.Failed() {
			judge.runShim(t, other)
			calls.Add(2)
		}
	})
	for i := range 2 {
		callers.Go(func() {
			for round := 0; !stop.Load() && !t.Failed(); round++ {
				living.RLock()
				calls.Add(int64(lifeOfASandbox(t, n, fmt.Sprintf("sandbox%d-%d", i, round))))
				living.RUnlock()
			}
		})
	}
	var outages []span
	for range restarts {
		began := time.Now()
		n.Stop(t)
		ended := time.Now()
		n.Start(t)
		outages = append(outages, span{began, time.Now()})
		t.Logf("ended within %s, looked at all endpoints after %s", ended.Sub(began).Round(time.Millisecond), time.Since(ended).Round(time.Millisecond))
		living.Lock() // a caller waits for one restart, and not for several in a row
		before := calls.Load()
		living.Unlock()
		netlab.Eventually(t, node.Patience, func() error {
			if calls.Load() < before+restartCallers && !t.Failed() {
				return fmt.Errorf("%d calls since the restart", calls.Load()-before)
			}
			return nil
		})
	}
	stop.Store(true)
	callers.Wait()
	judge.report(t, outages)
	answered, lost := pings.Stop()
	t.Logf("%d restarts under %d calls: %d echo requests answered, %d lost", restarts, calls.Load(), answered, lost)
	if lost > 0 || answered < 10 {
		t.Errorf("%d echo requests were answered and %d lost", answered, lost)
	}
	n.DoctorSilent(t)
}

// lifeOfAPod calls every verb for one container and returns the number of calls.
func lifeOfAPod(t *testing.T, n *node.Node, judge *restartJudge, id string) (calls int) {
	pod := &netlab.Namespace{Name: id}
	if _, err := netlab.Try("ip", "netns", "add", id); err != nil {
		t.Errorf("make namespace %s: %v", id, err)
		return 0
	}
	defer func() { _, _ = netlab.Try("ip", "netns", "del", id) }() // the host ends with the test
	network := map[string]any{"name": "net-" + id, "cni.dev/valid-attachments": []any{map[string]any{"containerID": id, "ifname": "eth0"}}}
	for _, verb := range []string{"STATUS", "ADD", "GC", "DEL"} {
		judge.callCNI(t, verb, id, func() error {
			_, err := n.CNI(t, node.Call{Verb: verb, ContainerID: id, Netns: pod.Path(), IfName: "eth0", Config: network})
			return err
		})
		calls++
	}
	return calls
}

// lifeOfASandbox makes the calls of a runtime that uses mknetd's API, and returns their
// number.
func lifeOfASandbox(t *testing.T, n *node.Node, id string) (calls int) {
	c, err := client.New("unix://"+n.Socket, client.WithPatience(node.Patience))
	if err != nil {
		t.Error(err)
		return 0
	}
	defer c.Close()
	ctx, sandbox := t.Context(), endpoint.Sandbox{ID: id, Generation: "g1"}
	made, err := c.Provision(ctx, api.ProvisionRequest{Sandbox: sandbox, CreateRequest: api.CreateRequest{
		RequestID: id, Attachment: endpoint.Attachment{Network: node.Network, ContainerID: id, IfName: "eth0"},
	}})
	if err != nil {
		t.Errorf("PROVISION of %s: %v", id, err)
		return 0
	}
	gen := made.Endpoint.Generation
	bound, err := c.Bind(ctx, api.BindRequest{Selector: api.Selector{Generation: gen}, Sandbox: sandbox}, nil)
	if err != nil {
		t.Errorf("BIND of %s: %v", id, err)
	}
	_, queues, err := c.Attach(ctx, gen, api.AttachRequest{Sandbox: sandbox, Nonce: bound.Nonce, Queues: 1})
	if err != nil {
		t.Errorf("ATTACH of %s: %v", id, err)
	}
	for _, q := range queues {
		q.Close()
	}
	if _, err := c.Release(ctx, api.ReleaseRequest{Generation: gen, Sandbox: sandbox}); err != nil {
		t.Errorf("RELEASE of %s: %v", id, err)
	}
	return 4
}

// mknetd answers before it has checked the endpoints, so a full node does not hold up its runtimes.
func TestStartWithManyRecords(t *testing.T) {
	const records = 4096
	n := node.New(t)
	ep := n.Add(t, "c0", netlab.New(t), "eth0")
	n.Stop(t)
	folder := n.Dir + "/state/endpoints/"
	var copies []string
	for i := range uint32(records - 1) {
		a := endpoint.DefaultPools.At(i + 8)
		ep.Generation, ep.ContainerID, ep.RequestID = endpoint.NewGeneration(), fmt.Sprint("copy", i), ""
		ep.HostLink, ep.Chain = ep.Generation.HostLink(), ep.Generation.Chain()
		ep.Subnet, ep.Gateway, ep.Address, ep.TransitHost, ep.TransitPeer = a.Subnet, a.Gateway, a.Child, a.TransitHost, a.TransitPeer
		text, err := json.Marshal(ep)
		copies = append(copies, folder+ep.Generation.String()+".json")
		if err := errors.Join(err, os.WriteFile(copies[i], text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	daemon, err := process.Start(n.Dir+"/mknetd.log", exec.Command(n.Daemon, "serve", "--config", n.Config))
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New("unix://"+n.Socket, client.WithPatience(5*node.Patience))
	netlab.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 5*node.Patience) // else the client gives up after a minute
	defer cancel()
	health, err := c.Health(ctx)
	took := time.Since(began)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	have := len(n.List(t))
	daemon.Kill() // the copies have no links, and mknetd must not make them
	for _, file := range copies {
		if err := os.RemoveAll(file); err != nil {
			t.Error(err)
		}
	}
	t.Logf("with %d records mknetd answers %s after its start", have, took.Round(time.Millisecond))
	if have != records || health.Pending == 0 {
		t.Errorf("mknetd has %d of %d records, and %d were unchecked at its first answer", have, records, health.Pending)
	}
}

// A restart of systemd-networkd deletes addresses and routes of links that it does not
// know. mknetd restores them when the kernel reports the change, without waiting for the
// next audit.
func TestFlushedLinksComeBack(t *testing.T) {
	suite.Slow(t)
	const endpoints = 100
	n := node.New(t, "auditInterval: 10h")
	var adding sync.WaitGroup
	for lane := range restartCallers {
		adding.Go(func() {
			for i := lane; i < endpoints; i += restartCallers {
				id := fmt.Sprintf("c%d", i)
				if _, err := netlab.Try("ip", "netns", "add", id); err != nil {
					t.Error(err)
					return
				}
				t.Cleanup(func() { _, _ = netlab.Try("ip", "netns", "del", id) })
				if _, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: id, Netns: "/run/netns/" + id, IfName: "eth0"}); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	adding.Wait()
	all := n.List(t)
	if len(all) != endpoints {
		t.Fatalf("%d endpoints, want %d", len(all), endpoints)
	}
	var batch strings.Builder
	for _, ep := range all {
		// The routes go with the address. A flush would fail if mknetd repairs faster than it deletes.
		fmt.Fprintf(&batch, "addr del %s/%d dev %s\n", ep.TransitHost, endpoint.SlotBits, ep.HostLink)
	}
	if err := os.WriteFile(n.Dir+"/flush", []byte(batch.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	netlab.Run(t, "ip", "-batch", n.Dir+"/flush")
	began := time.Now()
	netlab.Eventually(t, node.Patience, func() error {
		routes, addresses := netlab.Run(t, "ip", "-4", "route"), netlab.Run(t, "ip", "-4", "-o", "addr")
		for _, ep := range all {
			if !strings.Contains(routes, "dev "+ep.HostLink) || !strings.Contains(addresses, ep.TransitHost.String()+"/") {
				return fmt.Errorf("endpoint %s has no address or route", ep.Generation)
			}
		}
		return nil
	})
	t.Logf("the addresses and routes of %d endpoints are back after %s", endpoints, time.Since(began).Round(time.Millisecond))
}
