package engine

import (
	"sync"
	"time"

	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
)

// watcher follows the kernel's reports, and queues the endpoints that may need a repair.
type watcher struct{ *Engine }

// watchHost follows the host's changes. The channel is closed when the watch has begun or failed.
// The first reconcile waits for the channel, so no change falls between check and watch.
func (e watcher) watchHost(broken func(error)) <-chan struct{} {
	watching := make(chan struct{})
	begin := sync.OnceFunc(func() {
		e.host.Changed()
		close(watching)
	})
	changed := func() {
		select {
		case <-watching:
			e.hostChanged()
		default:
			begin()
		}
	}
	e.work.Go(func() {
		defer begin()
		e.links.Watch(e.ctx, e.host.HasIPv6, changed, e.linkChanged, func(err error) {
			broken(err)
			begin()
		})
	})
	return watching
}

// hostChanged reconciles everything: with an address the kernel may delete our routes, and
// not report that.
func (e watcher) hostChanged() {
	e.host.Changed()
	e.queue.AddAll()
}

// linkChanged reconciles an endpoint after its host link or a guest's namespace has lost something.
func (e watcher) linkChanged(gen endpoint.Generation) {
	if ep, err := e.store.Get(gen); err == nil && ep.State == endpoint.Ready && e.cfg.AuditInterval > 0 {
		e.queue.Add(gen)
	}
}

// macSeen reconciles a pod that reports a new MAC address. The delay lets a runtime finish
// its wiring, and limits how often a pod can make mknetd write its record.
func (e watcher) macSeen(gen endpoint.Generation, mac endpoint.MAC) {
	e.dhcp.Wake(gen) // the report may be that of a TAP's carrier
	if mac == gen.HostMAC() {
		return
	}
	if ep, err := e.store.Get(gen); err == nil && ep.Mode.IsPod() && mac != ep.PodMAC() {
		e.queue.AddAfter(gen, firstRetry)
	}
}

// watchInside follows the links in all namespaces. The report of a foreign link names no endpoint,
// so all confined containers are checked. The pauses limit the work that a pod can cause.
func (e watcher) watchInside(broken func(error)) {
	changed := wakeup.NewSignal()
	defer close(changed)
	e.work.Go(func() {
		for range changed {
			e.checkConfined()
		}
	})
	e.links.WatchInside(e.ctx, e.macSeen, changed.Send, broken)
}

func (e watcher) checkConfined() {
	wait := firstRetry
	for _, ep := range e.store.List() {
		if confinedContainer(ep) {
			e.queue.AddAfter(ep.Generation, wait)
			wait += urgentPause
		}
	}
	wakeup.Sleep(e.ctx, wait+time.Second)
}

// reconcileInRounds reconciles one endpoint after the other. The kernel reports most changes at once,
// but not those in eBPF maps or in a child's namespace.
func (e watcher) reconcileInRounds() {
	for {
		eps := e.store.List()
		e.counts.OldestCheck(eps) // forgets deleted endpoints, also if no one reads the metrics

		all := make([]endpoint.Generation, len(eps)) // a round is long, and records are large
		for i := range eps {
			all[i] = eps[i].Generation
		}
		pause, _ := e.roundPace(len(all))
		together := min(1+len(all)/100, 10) // waking up costs about as much as a check
		for i := range len(all) + 1 {
			if i%together == 0 {
				if !wakeup.Sleep(e.ctx, time.Duration(together)*pause) {
					return
				}
			}
			if i < len(all) {
				e.queue.Add(all[i])
			}
		}
	}
}

// roundPace returns the pause after each routine check, and the length of a whole round.
func (e watcher) roundPace(endpoints int) (pause, round time.Duration) {
	steps := time.Duration(endpoints + 1)
	pause = max(e.cfg.AuditInterval/steps, roundPause+time.Duration(endpoints)*pausePerEndpoint)
	return pause, pause * steps
}
