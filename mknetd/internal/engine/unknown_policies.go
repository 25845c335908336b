package engine

import "time"

// policiesUnknown returns an error while mknetd lacks policies that it must enforce. The data
// path is not opened meanwhile, so the earlier programs go on with the earlier rules.
func (e *Engine) policiesUnknown() error {
	if why := e.ebpf.awaited.Load(); why != nil {
		return *why
	}
	return e.rules.Unknown()
}

// AwaitPolicies treats the policies as unknown until arrived returns true. Call it before
// Start.
func (e *Engine) AwaitPolicies(why error, arrived func() bool) {
	e.ebpf.awaited.Store(&why)
	e.work.Go(func() {
		for !arrived() {
			select {
			case <-e.ctx.Done():
				return
			case <-time.After(firstRetry):
			}
		}
		e.ebpf.awaited.Store(nil)
		e.auditSoon()
	})
}
