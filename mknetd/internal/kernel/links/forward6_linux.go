package links

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/procsys"
	"mknet/internal/linux/uptime"
)

const conf6 = "net/ipv6/conf/"

// forceSysctl lets one link forward IPv6, since Linux 6.17. Tests name a missing one.
var forceSysctl = "force_forwarding"

// HasIPv6 returns false if the kernel lacks IPv6, or was booted with ipv6.disable=1.
func HasIPv6() bool {
	_, err := procsys.Read(conf6 + "all/forwarding")
	return err == nil
}

// Forwarding6 turns on IPv6 forwarding, and remembers how to undo it. A link's own sysctl
// "forwarding" forwards nothing, and makes the host forget the routers that it has learned. So
// links get force_forwarding. An older kernel can forward only from all links or from none.
type Forwarding6 struct {
	Boot    string    `json:"boot"`
	Forced  []int     `json:"forced,omitempty"`  // indexes of links; the sysctl cannot be forwardsForUs
	Restore []setting `json:"restore,omitempty"` // during switchAll

	Save func() error `json:"-"` // stores the fields above, before the kernel changes
}

type setting struct {
	Path  string `json:"path"`
	Value string `json:"value"`
}

// Resume finishes a change that a killed process has begun. Call it after reading the fields.
func (f *Forwarding6) Resume() error {
	boot, err := uptime.BootID()
	if err != nil {
		return err
	}
	if boot != f.Boot {
		*f = Forwarding6{Boot: boot, Save: f.Save}
	}
	return f.restore()
}

// NotRouting returns those of the links, and of earlier ones, on which no other program has
// turned on forwarding. all is true instead if that holds for every link of an older kernel.
func (f *Forwarding6) NotRouting(links ...string) (names []string, all bool) {
	global, _ := procsys.Read(conf6 + "all/forwarding")
	if _, err := procsys.Read(conf6 + "all/" + forceSysctl); err != nil || global != "0" {
		return nil, global == "0" || global == forwardsForUs
	}
	for _, name := range links {
		if v, _ := procsys.Read(conf6 + name + "/" + forceSysctl); v == "0" {
			names = append(names, name)
		}
	}
	names = append(names, f.forcedNames()...)
	slices.Sort(names)
	return slices.Compact(names), false
}

func (f *Forwarding6) forcedNames() (names []string) {
	for _, index := range f.Forced {
		if l, err := netlink.LinkByIndex(index); err == nil {
			names = append(names, l.Attrs().Name)
		}
	}
	return names
}

// Forward turns on forwarding for a result of NotRouting.
func (f *Forwarding6) Forward(names []string, all bool) error {
	if v, _ := procsys.Read(conf6 + "all/forwarding"); all && v == "0" {
		return f.switchAll(forwardsForUs)
	}
	for _, name := range names {
		path := conf6 + name + "/" + forceSysctl
		if v, _ := procsys.Read(path); v != "0" {
			continue
		}
		l, err := netlink.LinkByName(name)
		if err != nil {
			continue // it is gone
		}
		if index := l.Attrs().Index; !slices.Contains(f.Forced, index) {
			f.Forced = append(f.Forced, index)
		}
		if err = f.Save(); err == nil {
			err = unless(fs.ErrNotExist, procsys.Write(path, "1"))
		}
		if err != nil {
			return fmt.Errorf("forward IPv6 from %s: %w", name, err)
		}
	}
	return f.restore() // after an earlier error
}

// Stop turns forwarding off where Forward has turned it on.
func (f *Forwarding6) Stop() error {
	for _, name := range f.forcedNames() {
		if err := unless(fs.ErrNotExist, procsys.Write(conf6+name+"/"+forceSysctl, "0")); err != nil {
			return fmt.Errorf("stop forwarding IPv6 from %s: %w", name, err)
		}
	}
	f.Forced = nil
	if v, _ := procsys.Read(conf6 + "all/forwarding"); v == forwardsForUs {
		return f.switchAll("0")
	}
	return nil
}

// switchAll changes all/forwarding, and leaves each link a host or a router as it was. The
// kernel copies the value to all links, and deletes the advertised routes of those whose
// accept_ra is not 2 (net/ipv6/addrconf.c, rt6_purge_dflt_routers).
func (f *Forwarding6) switchAll(value string) error {
	dirs, err := os.ReadDir("/proc/sys/" + conf6)
	if err = errors.Join(err, f.restore()); err != nil {
		return err
	}
	var roles, listeners, change []setting
	for _, d := range dirs {
		at := conf6 + d.Name()
		role, err := procsys.Read(at + "/forwarding")
		if err != nil || d.Name() == "all" {
			continue
		}
		roles = append(roles, setting{at + "/forwarding", role})
		if v, _ := procsys.Read(at + "/accept_ra"); v == "1" && d.Name() != "default" {
			listeners, change = append(listeners, setting{at + "/accept_ra", v}), append(change, setting{at + "/accept_ra", "2"})
		}
	}
	// First "default", so that links that appear meanwhile get the old value.
	slices.SortStableFunc(roles, func(a, b setting) int {
		return strings.Count(b.Path, "/default/") - strings.Count(a.Path, "/default/")
	})
	f.Restore = append(roles, listeners...)
	if err = f.Save(); err == nil {
		err = writeAll(append(change, setting{conf6 + "all/forwarding", value}))
	}
	return errors.Join(err, f.restore())
}

func (f *Forwarding6) restore() error {
	if f.Restore == nil {
		return nil
	}
	if err := writeAll(f.Restore); err != nil {
		return err
	}
	f.Restore = nil
	return f.Save()
}

// writeAll skips right values, because each write to "forwarding" can delete routes.
func writeAll(list []setting) error {
	for _, s := range list {
		if v, _ := procsys.Read(s.Path); v == s.Value {
			continue
		}
		if err := unless(fs.ErrNotExist, procsys.Write(s.Path, s.Value)); err != nil {
			return fmt.Errorf("change IPv6 forwarding: %w", err)
		}
	}
	return nil
}

// Bridges returns the names of the host's bridges, sorted.
func (h *Host) Bridges() (names []string, err error) {
	links, err := h.foreignLinks()
	for _, l := range links {
		if l.Type() == "bridge" {
			names = append(names, l.Attrs().Name)
		}
	}
	slices.Sort(names)
	return names, err
}
