package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// EnsureRules repairs the shared firewall rules and updates their uplinks. It
// returns the faults of the rules.
func (k *Shared) EnsureRules(ctx context.Context, all []endpoint.Endpoint) ([]endpoint.Fault, error) {
	k.turn.Lock()
	defer k.turn.Unlock()
	egress := k.Egress()
	up := firewall.Uplinks{Egress: egress.Names(), Address: egress.Addr, Sole: egress.Sole, NotRouting: links.NotRouting(k.Uplinks(endpoint.IPv4)...)}
	faults, err := k.ensureRulesOf(ctx, k.firewall, up, all, func() error { return links.Forward(up.NotRouting...) })
	if !k.HasIPv6() {
		return faults, err
	}
	faults6, err6 := k.ensureRules6(ctx, k.firewall.Families()[1], all)
	return append(faults, faults6...), cmp.Or(err, err6)
}

// ensureRulesOf repairs the rules of one family, and then turns on its forwarding.
func (k *Shared) ensureRulesOf(
	ctx context.Context, fw *firewall.Firewall, up firewall.Uplinks, all []endpoint.Endpoint, forward func() error,
) ([]endpoint.Fault, error) {
	faults, err := fw.EnsureShared(ctx, up, all...)
	k.gaps = append(k.gaps, faults...)
	if err != nil {
		err = fmt.Errorf("shared firewall rules: %w", err)
		// Without MKNET-ROUTE, forwarding would make the host a router.
		if !firewall.OpensNothing(err) {
			return faults, err
		}
	}
	return faults, cmp.Or(forward(), err)
}

// CloseGaps deletes the conntrack entries of flows that began while shared rules were
// missing. Otherwise a forbidden flow could go on, and one without NAT would never get it.
func (k *Shared) CloseGaps(ctx context.Context, all []endpoint.Endpoint, dataPath bool) error {
	k.turn.Lock()
	defer k.turn.Unlock()
	if len(k.gaps) == 0 {
		return nil
	}
	// With the data path, no forbidden flow can begin.
	open := !dataPath && slices.ContainsFunc(k.gaps, func(f endpoint.Fault) bool { return k.firewall.Guards(f) })
	addresses := map[netip.Addr]bool{}
	for _, ep := range all {
		for _, a := range ep.Addresses() {
			addresses[a] = true
		}
		if open && !ep.Mode.IsPod() {
			if err := conntrack.Flush(ctx, ep.Addresses()...); err != nil {
				return err
			}
		}
	}
	if err := conntrack.FlushUnanswered(ctx, addresses); err != nil {
		return err
	}
	k.gaps = nil
	return nil
}

// Tolerate returns nil if mknetd can go on after this result of EnsureRules. That is so
// if iptables only refuses some tables, and their missing rules open nothing.
func (k *Shared) Tolerate(err error, dataPath bool) error {
	refused, ok := errors.AsType[*firewall.TableError](err)
	k.refusedTables.Store(refused)
	if ok && (!refused.Guards || dataPath) {
		return nil
	}
	return err
}

// ForgetGaps is for a caller that has dropped the endpoints' packets while rules were missing.
func (k *Shared) ForgetGaps() {
	k.turn.Lock()
	defer k.turn.Unlock()
	k.gaps = nil
}
