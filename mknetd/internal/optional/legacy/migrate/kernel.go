package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// Kernel removes the rules and eBPF programs of release 0.1, if there are any, and calls
// rebuild, which must put today's in place. After an error the fence stays.
func Kernel(ctx context.Context, cfg config.Config, st *records.Store, log *slog.Logger, rebuild func(context.Context) error) error {
	oldPins := exists(cfg.PinDir(), programsDir)
	if !oldPins && !exists(cfg.StateDir, pendingFile) {
		return nil
	}
	dir, err := privdir.Open(cfg.StateDir, false)
	if err != nil {
		return err
	}
	defer dir.Close()
	all, err := readFlavours(ctx)
	if err != nil {
		return fmt.Errorf("look for rules of an earlier release: %w", err)
	}
	used := slices.IndexFunc(all, flavour.used)
	if used < 0 && !oldPins { // the host has rebooted
		return dir.Remove(pendingFile)
	}
	eachFlavour := func(do func(flavour, context.Context) error) (err error) {
		for _, f := range all {
			err = errors.Join(err, do(f, ctx))
		}
		return err
	}
	for _, ep := range st.List() {
		if err := trimAlias(ctx, ep); err != nil {
			log.Warn("endpoint will be degraded", "generation", ep.Generation.String(), "err", err, "name", records.Name(ep))
		}
	}
	began := time.Now()
	err = steps(
		func() error { return dir.Publish(pendingFile, nil, privdir.Synced) },
		func() error { return setGroups(st) },
		func() error { return all[max(used, 0)].raiseFence(ctx) },
		func() error { return eachFlavour(flavour.removeOldRules) },
		func() error { return replacePins(cfg.PinDir()) },
		func() error { return rebuild(ctx) },
		func() error { return removeSubnetRoutes(st) },
		func() error { return eachFlavour(flavour.removeFence) },
		func() error { return dir.Remove(pendingFile) },
	)
	if err != nil {
		return fmt.Errorf("replace the rules of an earlier release: %w (endpoints may be cut off until you fix this and start mknetd again)", err)
	}
	log.Info("replaced the rules and programs of an earlier release", "pause", time.Since(began).Round(time.Millisecond).String())
	return nil
}

// setGroups puts all our links into today's device groups, which the fence and the new rules
// match. The old rules ignore the bits that change.
func setGroups(st *records.Store) error {
	owned, err := links.New().Owned()
	if err != nil {
		return err
	}
	for _, o := range owned {
		if o.Kind != links.KindVeth {
			continue
		}
		l, err := netlink.LinkByName(o.Name)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if err != nil {
			return err
		}
		if ep, missing := st.Get(o.Generation); missing == nil {
			err = netlink.LinkSetGroup(l, int(ep.LinkGroup()))
		} else { // an orphan: no rule will guard it
			err = netlink.LinkSetDown(l)
		}
		if err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("link %s: %w", o.Name, err)
		}
	}
	return nil
}

// removeSubnetRoutes removes the host's route to the /30 of each child. Today's rules check
// source addresses against the routes, so only the child's own address may have one.
func removeSubnetRoutes(st *records.Store) error {
	for _, ep := range st.List() {
		if ep.Mode.Wiring() != endpoint.ByTUN {
			continue
		}
		subnet := ipnet.From(ep.Subnet)
		if err := netlink.RouteDel(&netlink.Route{Dst: subnet, Gw: ep.TransitPeer.AsSlice()}); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete the route to %s: %w", subnet, err)
		}
	}
	return nil
}

// trimAlias removes the note that release 0.1 added to the alias of a child's veth peer. With it
// the link would count as foreign.
func trimAlias(ctx context.Context, ep endpoint.Endpoint) error {
	if ep.Mode.Wiring() != endpoint.ByTUN {
		return nil
	}
	ns, err := netns.Find(ctx, ep.Namespace)
	if errors.Is(err, netns.ErrGone) {
		return nil
	}
	if err != nil {
		return err
	}
	defer ns.Close()
	peer, err := ns.Netlink().LinkByName(ep.PeerLink)
	if err != nil || !strings.HasPrefix(peer.Attrs().Alias, ep.Generation.Alias()+" ") {
		return err
	}
	return ns.Netlink().LinkSetAlias(peer, ep.Generation.Alias())
}
