package links

import (
	"encoding/binary"
	"fmt"
	"path"
	"strconv"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Checks read a device's sysctls from its netlink message. A path below /proc/sys/net has
// a directory entry for each namespace, all in one hash chain (fs/proc/proc_sysctl.c,
// proc_sys_compare), so opening a file there gets slower with every pod.

// devconf says where IFLA_AF_SPEC has a sysctl: in an array of 32-bit values.
var devconf = map[string]struct {
	family, array uint16
	index         int
}{
	"forwarding":   {unix.AF_INET, unix.IFLA_INET_CONF, 0},    // linux/ip.h: IPV4_DEVCONF_FORWARDING - 1
	"rp_filter":    {unix.AF_INET, unix.IFLA_INET_CONF, 7},    // IPV4_DEVCONF_RP_FILTER - 1
	"disable_ipv6": {unix.AF_INET6, unix.IFLA_INET6_CONF, 26}, // linux/ipv6.h: DEVCONF_DISABLE_IPV6
}

// sysctlValue returns the object's sysctl, or an empty text if the device does not have it.
func (o *Object) sysctlValue(s nsHandle, l netlink.Link) (string, error) {
	at, known := devconf[path.Base(o.Path)]
	if !known {
		return "", fmt.Errorf("sysctl %s is not in the table devconf", o.Path)
	}
	key := [2]string{o.Where, o.Link}
	if o.settings[key] == nil {
		reply, err := s.get(linkRequest(l.Attrs().Index), unix.RTM_NEWLINK)
		if err != nil || reply == nil {
			return "", err
		}
		o.settings[key] = attribute(reply[unix.SizeofIfInfomsg:], unix.IFLA_AF_SPEC)
	}
	values := attribute(attribute(o.settings[key], at.family), at.array)
	if len(values) < 4*(at.index+1) {
		return "", nil
	}
	return strconv.Itoa(int(int32(binary.NativeEndian.Uint32(values[4*at.index:])))), nil
}

// skipStats is RTEXT_FILTER_SKIP_STATS (linux/rtnetlink.h).
const skipStats = 1 << 3

func linkRequest(index int) *nl.NetlinkRequest {
	link := nl.NewIfInfomsg(unix.AF_UNSPEC)
	link.Index = int32(index)
	req := nl.NewNetlinkRequest(unix.RTM_GETLINK, 0)
	req.AddData(link)
	req.AddData(nl.NewRtAttr(unix.IFLA_EXT_MASK, nl.Uint32Attr(skipStats)))
	return req
}

// attribute returns the value of a netlink attribute, or nil.
func attribute(attributes []byte, kind uint16) []byte {
	list, _ := nl.ParseRouteAttr(attributes) // the kernel wrote them
	for _, a := range list {
		if a.Attr.Type&nl.NLA_TYPE_MASK == kind {
			return a.Value
		}
	}
	return nil
}
