package plugin

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/mk-cni/internal/cache"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func (p *pool) gcAll() invocation {
	return p.with(invocation{verb: "GC"}, `"cni.dev/valid-attachments":[]`)
}

// recordSteps notes each call of mknetd and of the IPAM plugin, with the number of cache entries at that time.
func recordSteps(l *lab, p *pool) (steps func() string) {
	note := fmt.Sprintf(`echo "$1 ($(ls '%s' | wc -l))" >> '%s/steps'`, l.cache, p.dir)
	script := "#!/bin/sh\nset -- \"ipam $CNI_COMMAND\"\n" + note + "\n" + poolScript
	netlab.Must(l.t, os.WriteFile(p.dir+"/pool", []byte(script), 0o755))
	l.daemon.onCall = func(route string) {
		if err := exec.Command("sh", "-c", note, "sh", route).Run(); err != nil {
			l.t.Error(err)
		}
	}
	return func() string {
		text, err := os.ReadFile(p.dir + "/steps")
		netlab.Must(l.t, err)
		return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ", ")
	}
}

// addressLives has each way in which an attachment gets an address from an IPAM plugin, and loses it again.
var addressLives = map[string]struct {
	play      func(*lab, *pool) outcome
	lastSteps string
}{
	"DEL": {func(l *lab, p *pool) outcome {
		l.ok(p.with(l.add()))
		return l.run(p.with(invocation{verb: "DEL"}))
	}, "DELETE /v1/endpoints/G (1), ipam DEL (1)"},
	"GC": {func(l *lab, p *pool) outcome {
		l.ok(p.with(l.add()))
		return l.run(p.gcAll())
	}, "POST /v1/gc (1), ipam DEL (1), ipam GC (0)"},
	"refused ADD": {func(l *lab, p *pool) outcome {
		l.daemon.fail["POST /v1/endpoints"] = api.Errorf(api.FailedPrecondition, "overlaps")
		return l.run(p.with(l.add()))
	}, "ipam DEL (1)"},
	"rollback": {func(l *lab, p *pool) outcome {
		l.daemon.onCreate = func(ep *endpoint.Endpoint) { ep.State = endpoint.Allocating }
		return l.run(p.with(l.add()))
	}, "POST /v1/delete (1), ipam DEL (1)"},
}

// The cache entry outlives the address, and the address outlives the endpoint. So a kill at any step loses neither.
func TestOrderOfEntryAddressAndEndpoint(t *testing.T) {
	for name, life := range addressLives {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			p := newPool(t)
			steps := recordSteps(l, p)
			life.play(l, p)
			want := "GET /v1/endpoints (0), ipam ADD (1), POST /v1/endpoints (1), " + life.lastSteps
			if got := steps(); got != want {
				t.Errorf("got the steps\n%s\nwant\n%s", got, want)
			}
			l.unchanged()
		})
	}
}

func TestGCRepeatsAFailedRelease(t *testing.T) {
	for name, life := range addressLives {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			p := newPool(t)
			p.fail("DEL", `{"code":5,"msg":"disk full"}`)
			netlab.Contains(t, life.play(l, p).stdout, "disk full")
			p.fail("DEL", "")
			l.ok(p.gcAll())
			if left := p.leases(); len(left) != 0 {
				t.Errorf("GC leaves the leases %v", left)
			}
			l.unchanged()
		})
	}
}

func (l *lab) openCache() *cache.Cache {
	store, err := cache.Open(l.cache, true)
	netlab.Must(l.t, err)
	l.t.Cleanup(store.Close)
	return store
}

func TestAddTakesItsLockFirst(t *testing.T) {
	l := newLab(t)
	p := newPool(t)
	netlab.Must(t, l.openCache().Lock(l.att()))
	l.fails(p.with(l.add()), 11)
	daemon := l.daemon.called()
	ipam := p.called()
	if len(daemon) != 0 || ipam != "" {
		t.Errorf("without the lock, ADD has called mknetd with %q and the IPAM plugin with %q", daemon, ipam)
	}
	l.unchanged()
}

func TestEntryOfAnEarlierBootStaysUntilItsRelease(t *testing.T) {
	l := newLab(t)
	p := newPool(t)
	old := l.att()
	old.ContainerID = "old"
	_, err := l.openCache().Begin(old, "00000000-0000-4000-8000-000000000000")
	netlab.Must(t, err)
	l.ok(p.with(l.add()))
	l.ok(p.gcAll())
	netlab.Contains(t, p.called(), "DEL old")
}
