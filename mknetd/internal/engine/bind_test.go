package engine

import (
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// boundTo returns a child with a binding. shim is nil before the ATTACH.
func boundTo(sandbox endpoint.Sandbox, shim *endpoint.Process) endpoint.Endpoint {
	return endpoint.Endpoint{Binding: &endpoint.Binding{Sandbox: sandbox, Shim: shim}}
}

func TestBindInEachState(t *testing.T) {
	_, shim := hangingShim(t)
	for name, c := range map[string]struct {
		ep    endpoint.Endpoint
		code  api.Code
		words string
	}{
		"unbound":            {},
		"its own shim runs":  {ep: boundTo(firstBoot, &shim)},
		"another shim ended": {ep: boundTo(secondBoot, new(earlierProcess(shim)))},
		"another shim runs":  {boundTo(secondBoot, &shim), api.FailedPrecondition, "is alive"},
		"another boot":       {boundTo(secondBoot, nil), api.FailedPrecondition, "UNBIND that one"},
		"another sandbox":    {boundTo(otherSandbox, nil), api.FailedPrecondition, "UNBIND that one"},
		"a pod":              {endpoint.Endpoint{Mode: endpoint.Veth}, api.Unsupported, "no TUN"},
		"during its ADD":     {endpoint.Endpoint{State: endpoint.Allocating}, api.FailedPrecondition, "READY"},
		"after its DEL":      {endpoint.Endpoint{DeleteRequested: new(time.Now())}, api.FailedPrecondition, "its DEL"},
	} {
		s := recordedChild(t, c.ep)
		_, err := s.bind(firstBoot, shim)
		wantRefusal(t, name, err, c.code, c.words)
		got := s.record().Binding
		if err != nil && !reflect.DeepEqual(got, s.ep.Binding) {
			t.Errorf("%s: a refused BIND has changed the binding to %+v", name, got)
		}
		if err == nil && (got == nil || got.Sandbox != firstBoot) {
			t.Errorf("%s: the binding is %+v", name, got)
		}
	}
}

func TestRepeatedBindChangesOnlyTheNonce(t *testing.T) {
	s := recordedChild(t, endpoint.Endpoint{})
	var logged strings.Builder
	s.e.log = slog.New(slog.NewTextHandler(&logged, nil))
	_, caller := sleeper(t)
	first, err := s.bind(firstBoot, caller)
	netlab.Must(t, err)
	nonce := s.nonce(firstBoot)
	netlab.Must(t, (&api.AttachRequest{Sandbox: firstBoot, Nonce: nonce, Queues: 1}).Validate())
	got := s.record().Binding
	if nonce == first.Nonce || got.By != caller || !got.BoundAt.Equal(first.Endpoint.Binding.BoundAt) {
		t.Errorf("the binding was %+v, and is %+v", first.Endpoint.Binding, got)
	}
	if strings.Count(logged.String(), "event=bound") != 1 {
		t.Errorf("want one event in the log:\n%s", &logged)
	}
}

func TestOnlyTheBoundSandboxUnbinds(t *testing.T) {
	s := recordedChild(t, boundTo(firstBoot, nil))
	for _, stranger := range []endpoint.Sandbox{secondBoot, otherSandbox} {
		wantCode(t, "UNBIND of "+stranger.String(), s.unbind(stranger, remoteCaller), api.StaleGeneration)
	}
	for range 2 {
		netlab.Must(t, s.unbind(firstBoot, remoteCaller))
		if left := s.record().Binding; left != nil {
			t.Errorf("UNBIND leaves %+v", left)
		}
	}
}

func TestCallsForAnUnknownEndpoint(t *testing.T) {
	s := recordedChild(t, endpoint.Endpoint{})
	s.ep.Generation = endpoint.NewGeneration()
	_, shim := hangingShim(t)
	_, err := s.bind(firstBoot, shim)
	wantCode(t, "BIND", err, api.NotFound)
	_, err = s.attach(firstBoot, "", shim)
	wantCode(t, "ATTACH", err, api.NotFound)
	wantCode(t, "UNBIND", s.unbind(firstBoot, shim), api.NotFound)
	wantCode(t, "DEL", s.del(s.selector()), "")
	wantCode(t, "DEL without a name", s.del(api.Selector{}), api.InvalidArgument)
}

func TestNoCallSucceedsWithoutItsWrite(t *testing.T) {
	_, runtime := sleeper(t)
	s := recordedChild(t, carriedBy(earlierProcess(runtime)))
	busy := recordedChild(t, carriedBy(runtime))
	s.e.store.Close()
	busy.e.store.Close()
	_, err := s.bind(firstBoot, runtime)
	wantCode(t, "BIND", err, api.Unavailable)
	wantCode(t, "UNBIND", s.unbind(firstBoot, runtime), api.Unavailable)
	wantCode(t, "DEL", s.del(s.selector()), api.Unavailable)
	wantCode(t, "postponed DEL", busy.del(busy.selector()), api.Unavailable)
	wantCode(t, "deferred DEL", s.e.deferredDel(t.Context(), s.queuedDel()), api.Unavailable)
	if got := s.record(); !reflect.DeepEqual(got, s.ep) {
		t.Errorf("the record has changed to %+v", got)
	}
}

// The holder of the lock may wait for the end of an evicted mk-shim, so that one must not wait for the lock.
func TestUnbindWaitsForAnotherCallUnlessItsShimIsEvicted(t *testing.T) {
	_, shim := hangingShim(t)
	_, other := sleeper(t)
	twin := endpoint.Process{PID: other.PID, StartTime: shim.StartTime}
	for name, c := range map[string]struct {
		ep     endpoint.Endpoint
		caller endpoint.Process
		waits  bool
	}{
		"the attached shim":       {boundTo(firstBoot, &shim), shim, true},
		"a shim before ATTACH":    {boundTo(firstBoot, nil), shim, true},
		"a runtime":               {boundTo(firstBoot, &shim), other, true},
		"an unbound shim":         {endpoint.Endpoint{}, shim, false},
		"only the PID is equal":   {boundTo(firstBoot, new(earlierProcess(shim))), shim, false},
		"only the start is equal": {boundTo(firstBoot, &twin), shim, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := recordedChild(t, c.ep)
			unlock, _ := s.e.attachments.tryLock(s.ep.Attachment)
			defer unlock()
			start := time.Now()
			err := s.unbind(firstBoot, c.caller)
			took := time.Since(start)
			gaveUp := api.CodeOf(err) == api.Unavailable && took >= deleteBudget
			leftInTime := err == nil && took < endWait
			if gaveUp != c.waits || leftInTime == c.waits {
				t.Errorf("%s: got %v after %s, want a wait: %t", name, err, took, c.waits)
			}
		})
	}
}

func TestUnbindFollowsALongCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := recordedChild(t, boundTo(firstBoot, nil))
		unlock, _ := s.e.attachments.tryLock(s.ep.Attachment)
		time.AfterFunc(time.Second, unlock)
		netlab.Must(t, s.unbind(firstBoot, remoteCaller))
		s.nonce(secondBoot)
	})
}

func TestUnbindOnTheKernel(t *testing.T) {
	onOneEngine(t, map[string]func(*testing.T, subject){
		"used TUN":       testOnlyAUsedTunIsReplaced,
		"failed step":    testRepeatedUnbindFinishesAFailedOne,
		"lost namespace": testUnbindDeletesATunOutOfReach,
	})
}

func testOnlyAUsedTunIsReplaced(t *testing.T, s subject) {
	_, runtime := sleeper(t)
	unbind := func() { netlab.Must(t, s.unbind(firstBoot, remoteCaller)) }
	s.nonce(firstBoot)
	s.wantNewTun("UNBIND before ATTACH", false, unbind)
	s.join(runtime)
	s.wantNewTun("BIND again", false, func() { s.nonce(firstBoot) })
	s.wantNewTun("UNBIND", true, unbind)
	s.wantNewTun("UNBIND again", false, unbind)
	s.join(earlierProcess(runtime))
	s.wantNewTun("BIND of the next boot", true, func() { s.nonce(secondBoot) })
}

func testRepeatedUnbindFinishesAFailedOne(t *testing.T, s subject) {
	s.join(remoteCaller)
	s.ns.Run(t, "sh", "-ec", "ip link del eth0; ip link add eth0 type veth peer name foreign")
	for range 2 {
		if s.unbind(firstBoot, remoteCaller) == nil {
			t.Error("UNBIND succeeds, although a foreign link has the TUN's name")
		}
	}
	if _, err := s.bind(secondBoot, remoteCaller); err == nil {
		t.Error("the next boot is bound without a new TUN")
	}
	s.wantNewTun("UNBIND without the foreign link", true, func() {
		s.ns.Run(t, "ip", "link", "del", "eth0")
		netlab.Must(t, s.unbind(firstBoot, remoteCaller))
	})
}

func testUnbindDeletesATunOutOfReach(t *testing.T, s subject) {
	_, runtime := sleeper(t)
	s.join(runtime)
	idle := addChild(t, s.e, s.ns, "net1")
	idle.join(earlierProcess(runtime))
	s.ns.Remove(t) // the open queues keep the namespace
	netlab.Must(t, idle.unbind(firstBoot, remoteCaller))
	idle.wantGone("its runtime has ended", false)
	netlab.Must(t, s.unbind(firstBoot, remoteCaller))
	s.wantGone("its runtime runs", true)
}
