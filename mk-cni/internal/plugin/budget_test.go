package plugin

import (
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containernetworking/cni/pkg/skel"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// The verbs run in this process, so that the wait for the missing socket takes no real time.
func TestEachVerbWaitsForARestart(t *testing.T) {
	l := newLab(t)
	p := newPool(t)
	prev := withPrev(l.added(l.add()))
	netlab.Must(t, l.daemon.server.Close())
	for name, tt := range map[string]struct {
		in   invocation
		run  func(*call) error
		code uint
	}{
		"ADD":           {l.add(), (*call).add, 11},
		"ADD with IPAM": {p.with(l.add()), (*call).add, 11},
		"CHECK":         {invocation{verb: "CHECK", members: prev}, (*call).check, 11},
		"GC":            {invocation{verb: "GC"}, (*call).gc, 11},
		"STATUS":        {invocation{verb: "STATUS"}, (*call).status, 50},
	} {
		args := &skel.CmdArgs{ContainerID: "c1", IfName: "eth0", Netns: l.ns.Path(), StdinData: []byte(l.conf(tt.in))}
		synctest.Test(t, func(t *testing.T) {
			c := &call{ctx: t.Context(), dial: dial, path: p.dir, log: slog.New(slog.DiscardHandler)}
			defer c.close()
			netlab.Must(t, c.begin(tt.in.verb, args))
			err := tt.run(c)
			waited := time.Since(c.started).Truncate(time.Second)
			if err == nil || cniError(err).Code != tt.code || waited != restartWait {
				t.Errorf("%s: got %v after %s, want code %d after %s", name, err, waited, tt.code, restartWait)
			}
		})
	}
}

func TestAddWithoutAnAnswerIsRepeatedWithItsID(t *testing.T) {
	l := newLab(t)
	var ids []string
	l.daemon.onCreate = func(*endpoint.Endpoint) {
		ids = append(ids, l.daemon.lastReq.RequestID)
		if len(ids) == 1 {
			l.daemon.endpoints = nil
			panic(http.ErrAbortHandler)
		}
	}
	l.ok(l.add())
	if len(ids) != 2 || ids[0] == "" || ids[0] != ids[1] {
		t.Errorf("got the request IDs %q, want the same one twice", ids)
	}
}
