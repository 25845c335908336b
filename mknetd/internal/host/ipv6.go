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
	"sync/atomic"

	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// The file exists from before the first IPv6 rule until after the last one is gone.
const ipv6Dir, ipv6File, maxIPv6Bytes = "ipv6", "forwarding.json", 16 << 20

// ipv6 is the state of IPv6. Keeper.turn protects the fields that are not atomic.
type ipv6 struct {
	dir        *privdir.Dir
	forwarding links.Forwarding6
	firewall   atomic.Pointer[firewall.Firewall] // nil: IPv6 is off
	on         atomic.Bool                       // all shared objects were made
	err        atomic.Pointer[error]             // see NoteIPv6
}

// HasIPv6 returns true after EnableIPv6 has succeeded.
func (k *Keeper) HasIPv6() bool { return k.ipv6.on.Load() }

// NoteIPv6 keeps the result of an attempt to turn IPv6 on, for Report.
func (k *Keeper) NoteIPv6(err error) {
	if err == nil {
		k.ipv6.err.Store(nil)
	} else if was := k.ipv6.err.Swap(&err); was == nil || (*was).Error() != err.Error() {
		k.log.Warn("no IPv6 for endpoints", "err", err)
	}
}

// PrepareIPv6 finds out if the host can have IPv6, and notes that it is about to. It changes
// nothing in the kernel.
func (k *Keeper) PrepareIPv6(ctx context.Context) error {
	k.turn.Lock()
	defer k.turn.Unlock()
	if k.ipv6.firewall.Load() != nil {
		return nil
	}
	if !links.HasIPv6() {
		return errors.New("the kernel has no IPv6: boot it without ipv6.disable=1, or remove the IPv6 ranges")
	}
	six, err := k.firewall.OpenIPv6(ctx)
	if err != nil {
		return err
	}
	if err := k.readForwarding6(); err != nil {
		return err
	}
	if err := k.ipv6.forwarding.Save(); err != nil {
		return err
	}
	k.ipv6.firewall.Store(six)
	return nil
}

// EnableIPv6 writes the shared rules of ip6tables, and then turns on forwarding. From then on
// the Keeper repairs both. Call PrepareIPv6 first.
func (k *Keeper) EnableIPv6(ctx context.Context) error {
	k.turn.Lock()
	defer k.turn.Unlock()
	if k.HasIPv6() {
		return nil
	}
	six := k.ipv6.firewall.Load()
	if err := k.readLocked(); err != nil {
		return err
	}
	_ = k.updatePorts(ctx, six, true) // followPorts tries again, and logs the error
	_, err := k.ensureRules6(ctx, k.store.List())
	if err == nil || firewall.OpensNothing(err) { // the next EnsureRules reports a refused table
		err = k.firewall.Join(ctx, six)
	}
	k.ipv6.on.Store(err == nil)
	return err
}

// Egress6 returns the egress for IPv6. It is zero while IPv6 is off.
func (k *Keeper) Egress6() links.Egress {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.egress6
}

func (k *Keeper) ensureRules6(ctx context.Context, all []endpoint.Endpoint) ([]endpoint.Fault, error) {
	// A router may advertise itself at any time, most likely on an egress of IPv4.
	names := k.Egress6().Names()
	for _, name := range k.Egress().Names() {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	forwarding := &k.ipv6.forwarding
	up := firewall.Uplinks{Egress: names}
	up.NotRouting, up.NoRouter = forwarding.NotRouting(names...)
	up.NotRouting = slices.DeleteFunc(up.NotRouting, firewall.Unmatched)
	if up.NoRouter {
		bridges, err := k.links.Bridges()
		if err != nil {
			return nil, err
		}
		up.Bridges = slices.DeleteFunc(bridges, firewall.Unmatched)
	}
	return k.ensureRulesOf(ctx, k.ipv6.firewall.Load(), up, all, func() error { return forwarding.Forward(up.NotRouting, up.NoRouter) })
}

func (k *Keeper) readForwarding6() (err error) {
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

// HadIPv6 returns true if this or an earlier mknetd may have made objects for IPv6.
func (k *Keeper) HadIPv6() bool {
	_, err := os.Lstat(filepath.Join(k.cfg.StateDir, ipv6Dir, ipv6File))
	return err == nil
}

// RemoveIPv6 stops forwarding, and removes mknet from ip6tables. It returns the flavours that
// had rules. Call it only while IPv6 is off.
func (k *Keeper) RemoveIPv6(ctx context.Context) (cleaned []string, err error) {
	k.turn.Lock()
	defer k.turn.Unlock()
	if err := k.readForwarding6(); err != nil {
		return nil, err
	}
	if links.HasIPv6() {
		if err := k.ipv6.forwarding.Stop(); err != nil {
			return nil, err
		}
		six, err := k.firewall.OpenIPv6(ctx)
		if err == nil {
			cleaned, err = six.Purge(ctx)
		}
		if err != nil {
			return cleaned, fmt.Errorf("remove the rules for IPv6: %w", err)
		}
	}
	return cleaned, k.ipv6.dir.Remove(ipv6File)
}
