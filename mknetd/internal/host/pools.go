package host

import (
	"net/netip"
	"slices"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Ranges returns all pools.
func (s *Shared) Ranges() []links.Range { return s.cfg.Ranges() }

// Usable returns an error if a foreign route or address overlaps one of the pools.
// To ask about the child pool shows that this host wants children.
func (s *Shared) Usable(pools ...netip.Prefix) error {
	if slices.Contains(pools, s.cfg.ChildPool) {
		s.wantsChildren.Store(true)
	}
	return s.overlapOf(pools...)
}

// ChildPoolsProblem is Usable for the host's health. Most users of Docker never start a child, so
// a bridge in the default pool is no problem before the first one.
func (s *Shared) ChildPoolsProblem() error {
	return s.overlapOf(s.cfg.ChildPool, s.cfg.TransitPool, s.cfg.ChildPool6)
}

func (s *Shared) overlapOf(pools ...netip.Prefix) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.overlaps {
		switch {
		case !slices.Contains(pools, o.Prefix):
		case o.SkipsSlots && !o.ByDefaults:
			return api.Errorf(api.FailedPrecondition, "%s: write `childPool: %s` into mknetd's configuration (%s) "+
				"and restart mknetd", o, o.Free, config.DefaultFile)
		case !o.ByDefaults:
			return api.Errorf(api.FailedPrecondition, "%s: remove it or configure another pool", o)
		case s.wantsChildren.Load():
			return api.Errorf(api.FailedPrecondition, "%s: remove that network of Docker, "+
				"or write `childPool: %s` into mknetd's configuration and restart mknetd", o, o.Free)
		}
	}
	return nil
}

// isOverlapped reports whether another network of the host uses a part of a pool.
func (s *Shared) isOverlapped(pool netip.Prefix) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.overlaps, func(o links.Overlap) bool { return o.Prefix == pool })
}

// openPools logs the overlaps that mknetd finds at its start.
func (s *Shared) openPools() {
	isChild := func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() }
	hasChildren := slices.ContainsFunc(s.store.List(), isChild)
	s.wantsChildren.Store(hasChildren)
	for _, o := range s.overlaps {
		if hasChildren || !o.ByDefaults {
			s.log.Warn("no new endpoint gets an address from this pool", "pool", o.String())
		}
	}
}
