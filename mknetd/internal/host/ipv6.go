package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// The file exists from before the first IPv6 rule until after the last one is gone.
const ipv6Dir, ipv6File, maxIPv6Bytes = "ipv6", "forwarding.json", 16 << 20

type ipv6 struct {
	starting sync.Mutex            // held by EnsureIPv6; lock it before Shared.turn
	failed   atomic.Pointer[error] // the last error of ReconcileIPv6

	// Shared.turn protects these.
	dir        *privdir.Dir
	forwarding links.Forwarding6
}

// Programs are the eBPF programs of the node.
type Programs interface {
	EnableIPv6() error
	DescribeHost() error
}

// HasIPv6 says whether IPv6 is on. Only EnsureIPv6 turns it on, and it stays on until mknetd ends.
func (k *Shared) HasIPv6() bool { return len(k.firewall.Families()) > 1 }

// needsIPv6 returns true if a key or a record has IPv6.
func (k *Shared) needsIPv6() bool {
	return k.cfg.ChildPool6.IsValid() ||
		slices.ContainsFunc(k.cfg.PodPools, func(p endpoint.Pool) bool { return p.Prefix6.IsValid() }) ||
		slices.ContainsFunc(k.store.List(), endpoint.Endpoint.DualStack)
}

// ReconcileIPv6 turns IPv6 on if the node needs it. IPv4 goes on after an error, which health reports.
func (k *Shared) ReconcileIPv6(ctx context.Context, p Programs) {
	if k.HasIPv6() || !k.needsIPv6() {
		return
	}
	if err := k.EnsureIPv6(ctx, p); err != nil {
		if was := k.ipv6.failed.Swap(&err); was == nil || (*was).Error() != err.Error() {
			k.log.Warn("no IPv6 for endpoints", "err", err)
		}
	}
}

// EnsureIPv6 turns IPv6 on. Call it before a dual-stack endpoint gets a record.
func (k *Shared) EnsureIPv6(ctx context.Context, p Programs) error {
	k.ipv6.starting.Lock()
	defer k.ipv6.starting.Unlock()
	if k.HasIPv6() {
		return nil
	}
	six, err := k.openIPv6(ctx)
	if err == nil {
		err = p.EnableIPv6() // without turn, so that repairs need not wait for the verifier
	}
	if err == nil {
		err = k.forwardIPv6(ctx, six, p)
	}
	if err != nil {
		return api.Retryablef(api.Unavailable, "turn on IPv6: %v (see `mknetd doctor`)", err)
	}
	return nil
}

// openIPv6 finds out if the host can have IPv6, and writes ipv6File. It changes nothing in the kernel.
func (k *Shared) openIPv6(ctx context.Context) (*firewall.Firewall, error) {
	k.turn.Lock()
	defer k.turn.Unlock()
	if !links.HasIPv6() {
		return nil, errors.New("the kernel has no IPv6: boot it without ipv6.disable=1, or remove the IPv6 ranges")
	}
	six, err := k.firewall.OpenIPv6(ctx)
	if err == nil {
		err = k.readForwarding6()
	}
	if err != nil {
		return nil, err
	}
	return six, k.ipv6.forwarding.Save()
}

// forwardIPv6 turns on forwarding last, so that no packet passes before each layer is there. It
// outlasts its caller, because no audit would repair the rules if it stopped before Join.
func (k *Shared) forwardIPv6(ctx context.Context, six *firewall.Firewall, p Programs) error {
	k.turn.Lock()
	defer k.turn.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nft.AnswerTime)
	defer cancel()
	if err := errors.Join(k.readLocked(true), p.DescribeHost()); err != nil {
		return err
	}
	_ = k.updatePorts(ctx, six, true) // followPorts tries again, and logs the error
	if _, err := k.ensureRules6(ctx, six, k.store.List()); err != nil && !firewall.OpensNothing(err) {
		return err
	}
	return k.firewall.Join(ctx, six) // the next EnsureRules reports a refused table
}

// Egress6 returns the egress for IPv6. It is zero while IPv6 is off.
func (k *Shared) Egress6() links.Egress {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.egress6
}

func (k *Shared) ensureRules6(
	ctx context.Context, six *firewall.Firewall, all []endpoint.Endpoint,
) ([]endpoint.Fault, error) {
	// A router may advertise itself at any time, most likely on an egress of IPv4.
	names := k.Egress6().Names()
	for _, name := range k.Egress().Names() {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	forwarding := &k.ipv6.forwarding
	up := firewall.Uplinks{Egress: names}
	up.NotRouting, up.NoRouter = forwarding.NotRouting(slices.Concat(k.Uplinks(endpoint.IPv6), k.Uplinks(endpoint.IPv4))...)
	up.NotRouting = slices.DeleteFunc(up.NotRouting, firewall.Unmatched)
	if up.NoRouter {
		bridges, err := k.links.Bridges()
		if err != nil {
			return nil, err
		}
		up.Bridges = slices.DeleteFunc(bridges, firewall.Unmatched)
	}
	return k.ensureRulesOf(ctx, six, up, all, func() error { return forwarding.Forward(up.NotRouting, up.NoRouter) })
}

func (k *Shared) readForwarding6() (err error) {
	s := &k.ipv6
	if s.dir == nil {
		if s.dir, err = k.store.Dir(ipv6Dir); err != nil {
			return err
		}
	}
	text, err := s.dir.Read(ipv6File, maxIPv6Bytes)
	if err == nil {
		err = json.Unmarshal(text, &s.forwarding)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.log.Warn("links that forward IPv6 by now count as routers of another program", "file", ipv6File, "err", err)
	}
	s.forwarding.Save = func() error {
		text, err := json.Marshal(s.forwarding)
		if err != nil {
			return err
		}
		return s.dir.Publish(ipv6File, text, privdir.Unsynced) // no sysctl outlives a boot
	}
	return s.forwarding.Resume()
}

// hadIPv6 returns true if this or an earlier mknetd may have made objects for IPv6.
func (k *Shared) hadIPv6() bool {
	_, err := os.Lstat(filepath.Join(k.cfg.StateDir, ipv6Dir, ipv6File))
	return err == nil
}

// RemoveUnusedIPv6 removes the IPv6 of an earlier mknetd if the node no longer needs it, because no
// audit would keep the host from becoming a router. Call it at the start.
func (k *Shared) RemoveUnusedIPv6(ctx context.Context) {
	if k.hadIPv6() && !k.needsIPv6() && len(k.store.Damaged()) == 0 {
		if err := k.RemoveIPv6(ctx, func(string) {}); err != nil {
			k.log.Warn("cannot remove the rules for IPv6, which no endpoint needs", "err", err)
		}
	}
}

// RemoveIPv6 stops forwarding, and removes our rules for IPv6. Call it only while IPv6 is off.
func (k *Shared) RemoveIPv6(ctx context.Context, say func(what string)) error {
	found, _ := datapath.RemoveTable(endpoint.IPv6) // fails if the kernel has no such tables
	if !found && !k.hadIPv6() {
		return nil
	}
	k.turn.Lock()
	defer k.turn.Unlock()
	if err := k.readForwarding6(); err != nil {
		return err
	}
	if links.HasIPv6() {
		if err := k.ipv6.forwarding.Stop(); err != nil {
			return err
		}
		six, err := k.firewall.OpenIPv6(ctx)
		if err == nil {
			var cleaned []string
			cleaned, err = six.Purge(ctx)
			for _, flavour := range cleaned {
				say("everything in ip6tables " + flavour)
			}
		}
		if err != nil {
			return fmt.Errorf("remove the rules for IPv6: %w", err)
		}
	}
	return k.ipv6.dir.Remove(ipv6File)
}
