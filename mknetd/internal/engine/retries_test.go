package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func flakyEngine(t *testing.T, told func(event, object string)) (e *Engine, setBroken func(bool)) {
	setBroken = flakyIptables(t)
	return kernelEngine(t, told), setBroken
}

// flakyIptables gives later engines an iptables-restore that dies after setBroken(true), if it must change a rule.
func flakyIptables(t *testing.T) (setBroken func(bool)) {
	suite.Root(t)
	program, err := exec.LookPath("iptables-restore")
	netlab.Must(t, err)
	dir := t.TempDir()
	script := `#!/bin/sh
lines=$(cat)
case $(cat "$0.broken")$lines in true*-[AIDFX]\ *) kill -KILL $$;; esac
printf '%s\n' "$lines" | ` + program + ` "$@"`
	netlab.Must(t, os.WriteFile(dir+"/iptables-restore", []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	setBroken = func(broken bool) {
		netlab.Must(t, os.WriteFile(dir+"/iptables-restore.broken", fmt.Append(nil, broken), 0o600))
	}
	setBroken(false)
	return setBroken
}

func mustFail(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil {
		t.Fatalf("%s has not failed", what)
	}
}

// workUntil runs one worker, and then closes the engine. No audit runs, so the worker gets only the queued retries.
func workUntil(t *testing.T, e *Engine, want string, done func() bool) {
	t.Helper()
	e.work.Go(e.reconcileQueue)
	defer e.Close()
	netlab.Eventually(t, patience, func() error {
		if !done() {
			return errors.New("want " + want)
		}
		return nil
	})
}

func TestFailedRemovalEndsWithoutItsCaller(t *testing.T) {
	for name, remove := range map[string]func(subject) error{
		"DEL":               func(s subject) error { return s.del(s.selector()) },
		"undo of PROVISION": func(s subject) error { return s.e.UndoProvision(s.ctx(), s.ep.Generation, "", remoteCaller) },
	} {
		t.Run(name, func(t *testing.T) {
			e, setBroken := flakyEngine(t, func(_, _ string) {})
			s := addChild(t, e, netlab.New(t), "eth0")
			setBroken(true)
			mustFail(t, name, remove(s))
			setBroken(false)
			if e.addresses.Holder(s.ep.Address) != s.ep.Generation {
				t.Error("the address is free before its rules are gone")
			}
			workUntil(t, e, "no record", func() bool { return e.store.Count() == 0 })
		})
	}
}

func TestFailedUndoOfAnAddIsRepeated(t *testing.T) {
	var afterStep func()
	e, setBroken := flakyEngine(t, func(_, _ string) { afterStep() })
	ctx, callerGone := context.WithCancel(t.Context())
	defer callerGone()
	afterStep = func() {
		if hostLinkIsUp(e.store.List()[0]) {
			setBroken(true)
			callerGone()
		}
	}
	_, err := e.Create(ctx, requestIn(netlab.New(t)), nil, remoteCaller)
	setBroken(false)
	if left := e.store.List(); err == nil || len(left) != 1 || left[0].State != endpoint.Deleting {
		t.Fatalf("got %v and the records %v, want an error and one that is DELETING", err, left)
	}
	workUntil(t, e, "no record", func() bool { return e.store.Count() == 0 })
}

func TestFailedUnbindEndsWithoutItsCaller(t *testing.T) {
	s := addChild(t, kernelEngine(t, func(_, _ string) {}), netlab.New(t), "eth0")
	s.join(remoteCaller)
	s.ns.Run(t, "sh", "-ec", "ip link del eth0; ip link add eth0 type veth peer name foreign")
	mustFail(t, "UNBIND", s.unbind(firstBoot, remoteCaller))
	s.ns.Run(t, "ip", "link", "del", "eth0")
	workUntil(t, s.e, "a new TUN", func() bool { return !s.record().TunUsed })
	netlab.Contains(t, s.ns.Run(t, "ip", "-d", "link", "show", "eth0"), "tun type tun")
}

func TestFailedRepairOfRulesIsRepeated(t *testing.T) {
	e, setBroken := flakyEngine(t, func(_, _ string) {})
	s := addChild(t, e, netlab.New(t), "eth0")
	netlab.Must(t, e.firewall.Remove(t.Context(), s.ep.Generation))
	netlab.Must(t, e.queueEndpoints(t.Context(), e.store.List(), e.host.Uplink(), false))
	setBroken(true)
	defer setBroken(false)
	workUntil(t, e, "the chain", func() bool {
		if e.queue.NumRequeues(s.ep.Generation) > 0 {
			setBroken(false)
		}
		_, err := netlab.Try("iptables", "-S", s.ep.Generation.Chain())
		return err == nil
	})
}

// The kernel may delete a route a little after its source address, and reports nothing.
func TestRepairIsFollowedByAnotherCheck(t *testing.T) {
	s := addChild(t, kernelEngine(t, func(_, _ string) {}), netlab.New(t), "eth0")
	route := func(verb string) string { return netlab.Run(t, "ip", "route", verb, s.ep.Address.String()) }
	route("del")
	netlab.Must(t, s.e.reconcile(t.Context(), s.ep.Generation))
	route("del")
	workUntil(t, s.e, "the route", func() bool { return route("show") != "" })
}

func TestLockedEndpointIsQueuedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := recordedChild(t, endpoint.Endpoint{})
		_, unlock, err := s.e.lockEndpoint(t.Context(), s.ep.Generation)
		netlab.Must(t, err)
		defer unlock()
		netlab.Must(t, s.e.reconcile(t.Context(), s.ep.Generation))
		wantQueued(t, s.e.queue, firstRetry, s.ep.Generation)
	})
}

func TestAddFinishesAFailedDelInItsWay(t *testing.T) {
	e, setBroken := flakyEngine(t, func(_, _ string) {})
	for shared, reuse := range map[string]func(*api.CreateRequest, subject){
		"attachment": func(req *api.CreateRequest, old subject) { req.Attachment = old.ep.Attachment },
		"namespace":  func(req *api.CreateRequest, old subject) { req.NetnsPath = old.ns.Path() },
		"address":    func(req *api.CreateRequest, old subject) { req.Address = old.ep.Address },
	} {
		t.Run(shared, func(t *testing.T) {
			old := addChild(t, e, netlab.New(t), "eth0")
			setBroken(true)
			mustFail(t, "DEL", old.del(old.selector()))
			setBroken(false)
			req := requestIn(netlab.New(t))
			reuse(&req, old)
			next, err := e.Create(t.Context(), req, nil, remoteCaller)
			netlab.Must(t, err)
			netlab.Must(t, old.del(api.Selector{Generation: next.Generation}))
			old.wantGone("after its successor's ADD", true)
		})
	}
}

func TestRepairStoresAChangeThatIsOnlyInMemory(t *testing.T) {
	s := addChild(t, kernelEngine(t, func(_, _ string) {}), netlab.New(t), "eth0")
	_, err := s.e.store.Remember(s.ep.Generation, func(ep *endpoint.Endpoint) { ep.RequestID = "remembered" })
	netlab.Must(t, err)
	s.withUnwritableRecord(func() { mustFail(t, "the repair", s.e.reconcile(t.Context(), s.ep.Generation)) })
	netlab.Must(t, s.e.reconcile(t.Context(), s.ep.Generation))
	netlab.Contains(t, netlab.Run(t, "cat", s.recordFile()), "remembered")
}

// The next try is no start any more, so it would not queue them.
func TestStartQueuesEndpointsWithUnreadableRules(t *testing.T) {
	e := kernelEngine(t, func(_, _ string) {})
	addChild(t, e, netlab.New(t), "eth0")
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	mustFail(t, "the reading", e.queueEndpoints(expired, e.store.List(), e.host.Uplink(), true))
	if got := e.queue.Len(); got != 1 {
		t.Errorf("%d endpoints are queued, want 1", got)
	}
}

func TestDelClosesPortsAfterAFailedAttempt(t *testing.T) {
	setBroken := flakyIptables(t)
	s := newSteppedHost(t, netlab.IPv4).addPod(t)
	ep, err := s.e.recordPorts(t.Context(), s.ep.Generation, []string{"8080:80/tcp"})
	netlab.Must(t, errors.Join(err, s.e.host.Publish(t.Context(), ep)))
	setBroken(true)
	defer setBroken(false)
	mustFail(t, "closing the ports", s.e.Publish(t.Context(), ep.Generation, nil))
	mustFail(t, "the first DEL", s.del(s.selector()))
	setBroken(false)
	netlab.Contains(t, netlab.Ruleset(t), "--dport 8080 ")
	netlab.Must(t, s.del(s.selector()))
	if rules := netlab.Ruleset(t); strings.Contains(rules, "--dport 8080 ") {
		t.Errorf("the port leads to a free address:\n%s", rules)
	}
}
