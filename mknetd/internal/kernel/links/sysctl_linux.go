package links

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/procsys"
)

// forwardsForUs is the value of the sysctl "forwarding" if only mknet has turned it on.
// For the kernel every value except 0 is the same. If another program turns it on for the
// whole host (ip_forward), the value becomes 1.
const forwardsForUs = "2"

func forwarding(link string) string { return "net/ipv4/conf/" + link + "/forwarding" }

// NotRouting returns the links on which no other program has turned on forwarding.
func NotRouting(links ...string) (names []string) {
	for _, name := range links {
		if v, err := procsys.Read(forwarding(name)); err == nil && (v == "0" || v == forwardsForUs) {
			names = append(names, name)
		}
	}
	return names
}

// Forward turns on forwarding for packets from links of NotRouting. It reads each value again, because
// dockerd may have turned it on since, and our value would make the firewall close its bridges.
func Forward(links ...string) error {
	isOn := func(name string) bool {
		v, err := procsys.Read(forwarding(name))
		return err == nil && v != "0"
	}
	return setForwarding(forwardsForUs, slices.DeleteFunc(slices.Clone(links), isOn))
}

// StopForwarding turns it off where Forward has turned it on.
func StopForwarding() error {
	all, err := net.Interfaces()
	if err != nil {
		return err
	}
	var ours []string
	for _, l := range all {
		if v, err := procsys.Read(forwarding(l.Name)); err == nil && v == forwardsForUs {
			ours = append(ours, l.Name)
		}
	}
	return setForwarding("0", ours)
}

func setForwarding(value string, links []string) error {
	for _, name := range links {
		if err := procsys.Write(forwarding(name), value); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("forward packets from %s: %w", name, err)
		}
	}
	return nil
}

// accepts returns true if the sysctl may keep this value.
func (o *Object) accepts(value string) bool {
	return value == o.Value || o.Shared && value != "0"
}

// pathOn is Path with the device's current name, because a borrowed one may get another.
func (o *Object) pathOn(l netlink.Link) string {
	return filepath.Join(o.Path, "../..", l.Attrs().Name, filepath.Base(o.Path))
}

func ensureSysctl(o *Object, s nsHandle, l netlink.Link) error {
	if o.Shared {
		if problems, err := checkSysctl(o, s, l); err != nil || len(problems) == 0 {
			return err
		}
	}
	if !o.Shared && strings.HasPrefix(o.Path, "net/ipv4/conf/") && o.inDevconf() {
		return s.setIPv4Sysctl(l, filepath.Base(o.Path), o.Value)
	}
	write := procsys.Write
	if s.ns != nil {
		write = s.ns.WriteSysctl
	}
	err := write(o.pathOn(l), o.Value)
	if o.Optional {
		return unless(fs.ErrNotExist, err)
	}
	return err
}

func checkSysctl(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	switch have, err := o.sysctlValue(s, l); {
	case err != nil, have == "" && o.Optional:
		return nil, err
	case have == "":
		return missingObject(), nil
	case !o.accepts(have):
		read := func() error { _, err := procsys.Read(o.pathOn(l)); return err }
		if o.Optional && errors.Is(s.do(read), fs.ErrNotExist) { // ensureSysctl cannot set it
			return nil, nil
		}
		return differs("is %s, want %s", have, o.Value), nil
	}
	return nil, nil
}
