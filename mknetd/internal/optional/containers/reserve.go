package containers

import (
	"context"
	"net/netip"
	"os"
	"slices"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/optional/containers/members"
	"mknet/mknetd/internal/optional/containers/podman"
)

const dockerSocket = "/run/docker.sock"

// dockerPools are the default-address-pools of dockerd, rounded up.
var dockerPools = []netip.Prefix{netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16")}

// keepReservations steers dockerd around the subnets that checkSubnets refuses. dockerd would offer
// such a subnet again at each try, or give it to a bridge.
func (s *Server) keepReservations(ctx context.Context) {
	host := links.New()
	var reserved []netip.Addr // nil until the routes of the last mknetd are checked
	failing := false
	for {
		if _, err := os.Stat(dockerSocket); err == nil { // other hosts get no route
			wanted := s.reservations()
			if reserved != nil && slices.Equal(wanted, reserved) {
				err = host.EnsureReserved(wanted)
			} else {
				err = host.Reserve(wanted)
			}
			if err == nil {
				reserved = wanted
			} else if !failing {
				s.log.Warn("cannot keep Docker's networks out of mknetd's pools, trying again", "err", err)
			}
			failing = err != nil
		}
		if !wakeup.Tick(ctx, members.SweepEvery) {
			return
		}
	}
}

// reservations returns the first address of each range that dockerd must not choose, and never nil.
func (s *Server) reservations() []netip.Addr {
	firsts := []netip.Addr{}
	var earlier []netip.Prefix
	for _, r := range append(s.pools(), podman.Subnets()...) {
		first := r.Prefix.Addr()
		covers := func(p netip.Prefix) bool { return p.Contains(first) }
		// A route in the middle of a pool would make that pool unusable.
		if slices.ContainsFunc(dockerPools, covers) && !slices.ContainsFunc(earlier, covers) {
			firsts = append(firsts, first)
		}
		earlier = append(earlier, r.Prefix)
	}
	return firsts
}
