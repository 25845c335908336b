package launchers

import (
	"cmp"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
)

var (
	// otherTap matches a NIC of Cloud Hypervisor or crosvm on TapMark, and otherSource a second source beside it.
	otherTap    = lazyre.New(`^\{tap\}$|(^|,)(tap|tap-name)=\{tap\}(,|$)`)
	otherSource = lazyre.New(`(^|,)(tap-fd|fd|vhost_user|vhost-user|socket)=`)
	// vsockDevice matches the vsock device of each launcher, in its arguments or its configuration.
	vsockDevice = lazyre.New(`vhost-(user-)?vsock|--vsock|--cid|"vsock"`)
)

// isOwnNIC reports whether an option belongs to the NIC on TapMark: as its backend, or as QEMU's device for that.
func (c Command) isOwnNIC(o option) bool {
	if strings.TrimLeft(o.flag, "-") != "device" {
		return isQEMUTap(o.value) || (otherTap().MatchString(o.value) && !otherSource().MatchString(o.value))
	}
	return slices.ContainsFunc(c.options("netdev"), func(backend option) bool {
		id := setting(backend.value, "id")
		return isQEMUTap(backend.value) && id != "" && id == setting(o.value, "netdev")
	})
}

// isQEMUTap reports whether a backend of QEMU opens TapMark. QEMU refuses another source of packets beside ifname.
func isQEMUTap(backend string) bool {
	first, _, _ := strings.Cut(backend, ",")
	return cmp.Or(setting(backend, "type"), first) == "tap" && setting(backend, "ifname") == TapMark
}

// setting returns the value of a key in a list such as "tap,id=net0". QEMU takes the last one.
func setting(list, key string) (value string) {
	for item := range strings.SplitSeq(list, ",") {
		if rest, found := strings.CutPrefix(item, key+"="); found {
			value = rest
		}
	}
	return value
}

// WithoutTapScripts returns the arguments with QEMU's scripts for TapMark turned off, unless the user names some.
// By default QEMU runs /etc/qemu-ifup, which puts the TAP into a bridge, or fails.
func (c Command) WithoutTapScripts() []string {
	args := slices.Clone(c.args)
	for at, arg := range c.args {
		for _, key := range []string{"script", "downscript"} {
			if isQEMUTap(arg) && setting(arg, key) == "" {
				args[at] += "," + key + "=no"
			}
		}
	}
	return args
}

// HasVsock reports whether the command gives the child a vsock device.
func (c Command) HasVsock() bool {
	return slices.ContainsFunc(slices.Concat(c.args, c.files), vsockDevice().MatchString)
}
