package engine

import (
	"context"
	"sync"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

func TestAttachInEachState(t *testing.T) {
	_, caller := sleeper(t)
	usedBy := func(shim *endpoint.Process) endpoint.Endpoint {
		ep := boundTo(firstBoot, shim)
		ep.Binding.NonceUsed = true
		return ep
	}
	deleted := boundTo(firstBoot, nil)
	deleted.DeleteRequested = new(time.Now())
	const admitted = "is gone" // these children have no namespace, which ATTACH notices last
	for name, c := range map[string]struct {
		ep    endpoint.Endpoint
		code  api.Code
		words string
	}{
		"bound":             {boundTo(firstBoot, nil), api.FailedPrecondition, admitted},
		"repeated":          {usedBy(&caller), api.FailedPrecondition, admitted},
		"a runtime ended":   {carriedBy(earlierProcess(caller)), api.FailedPrecondition, admitted},
		"a runtime runs":    {carriedBy(caller), api.FailedPrecondition, "UNBIND first"},
		"used by another":   {usedBy(new(earlierProcess(caller))), api.StaleGeneration, "BIND again"},
		"used, and no shim": {usedBy(nil), api.StaleGeneration, "BIND again"},
		"another boot":      {boundTo(secondBoot, nil), api.StaleGeneration, "not to"},
		"another sandbox":   {boundTo(otherSandbox, nil), api.StaleGeneration, "not to"},
		"unbound":           {endpoint.Endpoint{}, api.FailedPrecondition, "not bound"},
		"a pod":             {endpoint.Endpoint{Mode: endpoint.Veth}, api.Unsupported, "no TUN"},
		"after its DEL":     {deleted, api.FailedPrecondition, "to be deleted"},
	} {
		if c.ep.Binding != nil {
			c.ep.Binding.NonceHash = hashOf("nonce1")
		}
		s := recordedChild(t, c.ep)
		_, err := s.attach(firstBoot, "nonce1", caller)
		wantRefusal(t, name, err, c.code, c.words)
		if t.Failed() { // the next call might wait for a leaked lock
			return
		}
		if c.words == admitted {
			_, err = s.attach(firstBoot, "nonce2", caller)
			wantRefusal(t, name+", with another nonce", err, api.StaleGeneration, "BIND again")
		}
	}
}

func TestAttachOnTheKernel(t *testing.T) {
	onOneEngine(t, map[string]func(*testing.T, subject){
		"runtimes":       testAttachTakesOnlyTheQueuesOfOthers,
		"mk-shim":        testAttachOutlastsThePreviousShim,
		"busy namespace": testAttachWaitsForItsNamespace,
	})
}

func testAttachTakesOnlyTheQueuesOfOthers(t *testing.T, s subject) {
	_, first := sleeper(t)
	_, second := sleeper(t)
	older := s.nonce(firstBoot)
	nonce := s.nonce(firstBoot)
	_, err := s.attach(firstBoot, older, first)
	wantCode(t, "an older nonce", err, api.StaleGeneration)
	for _, call := range []string{"the first ATTACH", "the same ATTACH again"} {
		s.wantNewTun(call, false, func() {
			_, err := s.attach(firstBoot, nonce, first)
			netlab.Must(t, err)
		})
	}
	_, err = s.attach(firstBoot, nonce, second)
	wantCode(t, "a used nonce", err, api.StaleGeneration)
	s.wantNewTun("another runtime has a queue", true, func() { s.join(second).Close() })
	s.wantNewTun("it has closed its queue", false, func() { s.join(first).Close() })
	s.wantNewTun("the TUN is missing", true, func() {
		s.ns.Run(t, "ip", "link", "del", "eth0")
		s.join(first).Close()
	})
	_, err = s.e.store.Update(s.ep.Generation, func(ep *endpoint.Endpoint) {
		ep.Binding = carriedBy(earlierProcess(first)).Binding
	})
	netlab.Must(t, err)
	s.wantNewTun("a runtime of the line protocol had it", true, func() { s.join(second) })
}

func testAttachOutlastsThePreviousShim(t *testing.T, s subject) {
	shim, previous := hangingShim(t)
	_, successor := sleeper(t)
	s.join(previous).Close()
	var reader sync.WaitGroup
	defer reader.Wait()
	reader.Go(func() { // a shim ends if the record names another one
		process.Until(patience, func() bool {
			ep, err := s.e.store.Get(s.ep.Generation)
			return err != nil || t.Failed() || *ep.Binding.Shim == successor
		})
		shim.Kill()
	})
	s.wantNewTun("a mk-shim runs without a queue", true, func() {
		s.join(successor)
		if liveShim(attached(previous)) != nil {
			t.Error("the successor has its queue while the previous shim runs")
		}
	})
}

func testAttachWaitsForItsNamespace(t *testing.T, s subject) {
	req := api.AttachRequest{Sandbox: firstBoot, Nonce: s.nonce(firstBoot), Queues: 1}
	unlock, _ := s.e.namespaces.tryLock(s.ep.Namespace.Cookie)
	ctx, giveUp := context.WithCancel(t.Context())
	giveUp()
	_, _, err := s.e.Attach(ctx, s.ep.Generation, req, remoteCaller)
	unlock()
	wantRefusal(t, "ATTACH", err, api.Unavailable, "another call")
	_, other := sleeper(t)
	_, err = s.attach(firstBoot, req.Nonce, other)
	wantCode(t, "the nonce of the failed ATTACH", err, "")
}
