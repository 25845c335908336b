package engine

import (
	"context"
	"time"

	"mknet/internal/traits"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// confinedContainer reports whether a second network would defeat the endpoint's purpose. Docker
// and podman add one without asking mknet. With CNI, a pod's list of networks is the operator's.
func confinedContainer(ep endpoint.Endpoint) bool {
	return traits.Of(ep).SharesList && ep.Policy != ""
}

// bypasses is only checked, because such a link is not mknet's to remove.
func (e *Engine) bypasses(ep endpoint.Endpoint) []kernel.Object {
	if !confinedContainer(ep) {
		return nil
	}
	return []kernel.Object{{
		Kind:   links.KindBypass,
		Name:   "beside " + ep.IfName,
		Where:  endpoint.InNamespace,
		Device: true,
		Check:  func(context.Context) ([]endpoint.Fault, error) { return e.links.Bypasses(ep) },
		Ensure: kernel.NoChange,
		Remove: kernel.NoChange,
	}}
}

// watchInside follows the links in all namespaces. The report of a foreign link names no endpoint,
// so all confined containers are checked. The pauses limit the work that a pod can cause.
func (e *Engine) watchInside(broken func(error)) {
	changed := wakeup.NewSignal()
	defer close(changed)
	e.work.Go(func() {
		for range changed {
			e.checkConfined()
		}
	})
	e.links.WatchInside(e.ctx, e.macSeen, changed.Send, broken)
}

func (e *Engine) checkConfined() {
	wait := firstRetry
	for _, ep := range e.store.List() {
		if confinedContainer(ep) {
			e.queue.AddAfter(ep.Generation, wait)
			wait += urgentPause
		}
	}
	wakeup.Sleep(e.ctx, wait+time.Second)
}
