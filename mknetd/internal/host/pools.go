package host

import (
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Ranges returns all pools.
func (k *Shared) Ranges() []links.Range { return links.Ranges(k.cfg.Pools(), k.cfg.PodPools) }

// Usable returns an error if a foreign route or address overlaps one of the pools.
// To ask about the child pool shows that this host wants children.
func (k *Shared) Usable(pools ...netip.Prefix) error {
	if slices.Contains(pools, k.cfg.ChildPool) {
		k.wantsChildren.Store(true)
	}
	return k.overlapOf(pools...)
}

// ChildPoolsProblem is Usable for the node's health. Most users of Docker never start a child, so
// a bridge in the default pool is no problem before the first one.
func (k *Shared) ChildPoolsProblem() error {
	return k.overlapOf(k.cfg.ChildPool, k.cfg.TransitPool, k.cfg.ChildPool6)
}

func (k *Shared) overlapOf(pools ...netip.Prefix) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, o := range k.overlaps {
		switch {
		case !slices.Contains(pools, o.Prefix):
		case !o.ByDefaults:
			return api.Errorf(api.FailedPrecondition, "%s: remove it or configure another pool", o)
		case k.wantsChildren.Load():
			return api.Errorf(api.FailedPrecondition, "%s: remove that network of Docker, "+
				"or write `childPool: %s` into mknetd's configuration and restart mknetd", o, o.Free)
		}
	}
	return nil
}

// openPools logs the overlaps that mknetd finds at its start.
func (k *Shared) openPools() {
	isChild := func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() }
	hasChildren := slices.ContainsFunc(k.store.List(), isChild)
	k.wantsChildren.Store(hasChildren)
	for _, o := range k.overlaps {
		if hasChildren || !o.ByDefaults {
			k.log.Warn("no new endpoint gets an address from this pool", "pool", o.String())
		}
	}
}
