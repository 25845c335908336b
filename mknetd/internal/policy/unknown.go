package policy

import (
	"time"

	"mknet/internal/wakeup"
)

// policiesUnknown returns an error while mknetd lacks policies that it must enforce. The data
// path is not opened meanwhile, so the earlier programs go on with the earlier rules.
func (m *Manager) policiesUnknown() error {
	if why := m.ebpf.awaited.Load(); why != nil {
		return *why
	}
	return m.rules.Unknown()
}

const awaitEvery = 250 * time.Millisecond

// AwaitPolicies treats the policies as unknown until arrived returns true. Call it before
// Start.
func (m *Manager) AwaitPolicies(why error, arrived func() bool) {
	m.ebpf.awaited.Store(&why)
	m.work.Go(func() {
		for !arrived() {
			if !wakeup.Sleep(m.ctx, awaitEvery) {
				return
			}
		}
		m.ebpf.awaited.Store(nil)
		m.repairs.AddAll()
	})
}
