package policy

import "time"

// policiesUnknown returns an error while mknetd lacks policies that it must enforce. The data
// path is not opened meanwhile, so the earlier programs go on with the earlier rules.
func (n *Manager) policiesUnknown() error {
	if why := n.ebpf.awaited.Load(); why != nil {
		return *why
	}
	return n.rules.Unknown()
}

const awaitEvery = 250 * time.Millisecond

// AwaitPolicies treats the policies as unknown until arrived returns true. Call it before
// Start.
func (n *Manager) AwaitPolicies(why error, arrived func() bool) {
	n.ebpf.awaited.Store(&why)
	n.work.Go(func() {
		for !arrived() {
			select {
			case <-n.ctx.Done():
				return
			case <-time.After(awaitEvery):
			}
		}
		n.ebpf.awaited.Store(nil)
		n.repairs.AddAll()
	})
}
