package datapath

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/links"
)

// FollowNeighbours tells bpf/scans.h which machines the host has found, until ctx ends. Without
// it, a new machine counts as a silent address.
func (d *Datapath) FollowNeighbours(ctx context.Context) {
	groups := nlio.Groups{
		Protocol: unix.NETLINK_ROUTE, BufferBytes: 1 << 20,
		Numbers: []uint32{unix.RTNLGRP_NEIGH}, Types: []uint16{unix.RTM_NEWNEIGH, unix.RTM_DELNEIGH},
	}
	nlio.Follow(ctx, groups, func(r *nlio.Reports) error {
		failed := d.readNeighbours()
		if failed != nil {
			return failed
		}
		err := r.Until(func(kind uint16, data []byte) bool {
			n, unreadable := netlink.NeighDeserialize(data)
			if unreadable != nil {
				return false
			}
			if kind == unix.RTM_DELNEIGH {
				n.State = netlink.NUD_NONE
			}
			if addr, limited := d.limits(*n); limited {
				failed = d.noteNeighbour(addr, n.State)
			}
			return failed != nil
		})
		if errors.Is(err, unix.ENOBUFS) {
			return nil // the next round reads all again
		}
		return errors.Join(err, failed)
	}, func(err error) { d.cfg.Log.Error("cannot follow the host's neighbours, trying again", "err", err) })
}

// readNeighbours makes up for reports that mknetd has missed.
func (d *Datapath) readNeighbours() error {
	if len(d.limitedNetworks()) == 0 {
		return nil
	}
	targets := d.pins.Held("scan_targets")
	gone := map[bpf.ProgramAddress]bool{}
	var key bpf.ProgramAddress
	var target bpf.ProgramScanTarget
	for known := targets.Iterate(); known.Next(&key, &target); { // a scan may end it early
		if target.Payer == 0 {
			gone[key] = true
		}
	}
	all, err := nldump.Retry(func() ([]netlink.Neigh, error) { return d.links.NeighList(0, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list the host's neighbours: %w", err)
	}
	var errs []error
	for _, n := range all {
		if addr, limited := d.limits(n); limited {
			delete(gone, bpf.WholeAddress(addr))
			errs = append(errs, d.noteNeighbour(addr, n.State))
		}
	}
	for key := range gone {
		errs = append(errs, remove(targets, key))
	}
	return errors.Join(errs...)
}

// limits returns the neighbour's address, and whether it is in a limited network.
func (d *Datapath) limits(n netlink.Neigh) (netip.Addr, bool) {
	addr, _ := netip.AddrFromSlice(n.IP)
	has := func(l links.Network) bool { return l.Link == n.LinkIndex && l.Prefix.Contains(addr) }
	return addr, n.Family != unix.AF_BRIDGE && slices.ContainsFunc(d.limitedNetworks(), has)
}

func (d *Datapath) noteNeighbour(addr netip.Addr, state int) error {
	const found = netlink.NUD_PERMANENT | netlink.NUD_NOARP | netlink.NUD_REACHABLE | netlink.NUD_STALE | netlink.NUD_DELAY | netlink.NUD_PROBE
	if whole := addr.As16(); state&found != 0 {
		const ethernetBytes = 14 // the kernel skips this header
		if _, err := d.objects.NeighbourFound.Run(&ebpf.RunOptions{Data: append(make([]byte, ethernetBytes), whole[:]...)}); err != nil {
			return fmt.Errorf("note the neighbour %s: %w", addr, err)
		}
		return nil
	}
	targets := d.pins.Held("scan_targets")
	var target bpf.ProgramScanTarget
	if known, err := lookup(targets, bpf.WholeAddress(addr), &target); !known || target.Payer != 0 {
		return err // a charge ends by itself
	}
	return remove(targets, bpf.WholeAddress(addr))
}
