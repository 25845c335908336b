package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/optional/cluster/kubeapi"
)

const (
	// A range is refused after this many trials, so that one lost call does not condemn it.
	rangeTrials = 2
	// minTrialTime lets TCP repeat a lost SYN.
	minTrialTime = 1500 * time.Millisecond
)

// rangeVerdicts says which ranges may be unreachable without hiding the API server. A node that has
// lost it would never get a corrected configuration.
type rangeVerdicts struct {
	path    *kubeapi.Path
	safe    []netip.Prefix // have passed a trial, or were reserved when mknetd started
	harmful []netip.Prefix // have failed their trials
}

// loadVerdicts trusts the routes that the last mknetd has left, so that a restart opens no way in clear.
// It removes the route of an unfinished trial.
func (n *Node) loadVerdicts() error {
	reserved, err := tunnel.Reserved()
	for _, r := range reserved {
		if r == n.memory.OnTrial {
			err = errors.Join(err, tunnel.Release(r))
		} else if !slices.Contains(n.memory.ownRanges(), r) {
			n.verdicts.safe = append(n.verdicts.safe, r)
		}
	}
	return err
}

func (v *rangeVerdicts) isSafe(r netip.Prefix) bool {
	return slices.ContainsFunc(v.safe, func(s netip.Prefix) bool { return s.Overlaps(r) && s.Bits() <= r.Bits() })
}

// safeParts returns as much of the ranges as is safe. So a right range stays if a wrong, wider one replaces it.
func (v *rangeVerdicts) safeParts(ranges []netip.Prefix) (parts []netip.Prefix) {
	for _, r := range ranges {
		if v.isSafe(r) {
			parts = append(parts, r)
			continue
		}
		for _, s := range v.safe {
			if s.Overlaps(r) {
				parts = append(parts, s)
			}
		}
	}
	slices.SortFunc(parts, netip.Prefix.Compare)
	return slices.Compact(parts)
}

// tryRange gives r a verdict, unless the API server is away. reserve sets the routes, with further ranges.
func (n *Node) tryRange(ctx context.Context, r netip.Prefix, reserve func(...netip.Prefix) error) error {
	v := &n.verdicts
	for failed := 0; ; failed++ {
		began := time.Now()
		if err := v.path.Try(ctx, callTimeout); err != nil {
			return err
		}
		if failed == rangeTrials {
			v.harmful = append(v.harmful, r)
			return nil
		}
		timeout := minTrialTime + 3*time.Since(began)
		if err := n.saveOnTrial(r); err != nil {
			return err
		}
		if err := reserve(r); err != nil {
			return errors.Join(err, reserve())
		}
		if err := v.path.Try(ctx, timeout); err == nil {
			v.safe = append(v.safe, r)
			return errors.Join(reserve(), n.saveOnTrial(netip.Prefix{}))
		}
		if err := reserve(); err != nil {
			return err
		}
	}
}

func (n *Node) saveOnTrial(r netip.Prefix) error {
	n.memory.OnTrial = r
	return n.saveMemory()
}

// checkPorts refuses the only UDP port that the way to the API server may need. The tunnel would take
// it from a local DNS cache, and the guard would drop queries to other nodes.
func (c Config) checkPorts(path *kubeapi.Path) error {
	const dnsPort = 53
	takesDNS := c.Port == dnsPort || (c.encrypts() && c.WireGuardPort == dnsPort)
	if takesDNS && !c.Direct && path.NeedsDNS() {
		return fmt.Errorf("kubernetes.vxlanPort and kubernetes.wireguardPort must not be %d: "+
			"this node needs DNS to find the API server", dnsPort)
	}
	return nil
}
