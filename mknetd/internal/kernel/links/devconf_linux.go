package links

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"path"
	"strconv"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/nlio"
	"mknet/internal/linux/procsys"
	"mknet/spec/endpoint"
)

// mknetd reads and sets a device's sysctls by netlink if it can. A path below /proc/sys/net has
// a directory entry for each namespace, all in one hash chain (fs/proc/proc_sysctl.c,
// proc_sys_compare), so opening a file there gets slower with every pod.

// devconf says where IFLA_AF_SPEC has a sysctl: in an array of 32-bit values. Other sysctls take the slow way.
var devconf = map[string]struct {
	family, array uint16
	index         int
}{
	"forwarding": {unix.AF_INET, unix.IFLA_INET_CONF, 0},  // linux/ip.h: IPV4_DEVCONF_FORWARDING - 1
	"rp_filter":  {unix.AF_INET, unix.IFLA_INET_CONF, 7},  // IPV4_DEVCONF_RP_FILTER - 1
	"arp_ignore": {unix.AF_INET, unix.IFLA_INET_CONF, 18}, // IPV4_DEVCONF_ARP_IGNORE - 1

	"drop_unicast_in_l2_multicast": {unix.AF_INET, unix.IFLA_INET_CONF, 29},
	"accept_local":                 {unix.AF_INET, unix.IFLA_INET_CONF, 22},
	"arp_notify":                   {unix.AF_INET, unix.IFLA_INET_CONF, 21},
	"arp_evict_nocarrier":          {unix.AF_INET, unix.IFLA_INET_CONF, 32},

	"ipv6/forwarding":            {unix.AF_INET6, unix.IFLA_INET6_CONF, 0}, // linux/ipv6.h: DEVCONF_FORWARDING
	"ipv6/accept_ra":             {unix.AF_INET6, unix.IFLA_INET6_CONF, 3},
	"ipv6/disable_ipv6":          {unix.AF_INET6, unix.IFLA_INET6_CONF, 26},
	"ipv6/addr_gen_mode":         {unix.AF_INET6, unix.IFLA_INET6_CONF, 47},
	"ipv6/ndisc_evict_nocarrier": {unix.AF_INET6, unix.IFLA_INET6_CONF, 56},
	"ipv6/force_forwarding":      {unix.AF_INET6, unix.IFLA_INET6_CONF, 59},
}

// sysctlValue returns the object's sysctl, or an empty text if the device does not have it.
func (o *Object) sysctlValue(s nsHandle, l netlink.Link) (value string, err error) {
	if !o.inDevconf() {
		err := s.do(func() (err error) {
			value, err = procsys.Read(o.pathOn(l))
			return err
		})
		return value, unless(fs.ErrNotExist, err)
	}
	key := [2]string{o.Where, o.Link}
	if o.settings[key] == nil {
		_, o.settings[key], err = s.describeLink(linkRequest(l.Attrs().Index))
		if err != nil {
			return "", err
		}
	}
	return sysctlIn(o.settings[key], o.devconfName())
}

func (s Step) devconfName() string {
	if s.family() == endpoint.IPv6 {
		return "ipv6/" + path.Base(s.Path)
	}
	return path.Base(s.Path)
}

func (s Step) inDevconf() bool {
	_, known := devconf[s.devconfName()]
	return known
}

func sysctlIn(linkAttributes nlio.Attrs, name string) (string, error) {
	at, known := devconf[name]
	if !known {
		return "", fmt.Errorf("sysctl %s is not in the table devconf", name)
	}
	values := linkAttributes.Get(unix.IFLA_AF_SPEC).Get(at.family).Get(at.array)
	if len(values) < 4*(at.index+1) {
		return "", nil
	}
	return strconv.Itoa(int(int32(binary.NativeEndian.Uint32(values[4*at.index:])))), nil
}

// setIPv4Sysctl only stores the value. A file would also turn off LRO for forwarding, which
// matters only for a real NIC.
func (s nsHandle) setIPv4Sysctl(l netlink.Link, name, value string) error {
	number, err := strconv.ParseUint(value, 10, 32)
	if err != nil || devconf[name].family != unix.AF_INET {
		return fmt.Errorf("netlink cannot set the sysctl %s to %q", name, value)
	}
	spec := nl.NewRtAttr(unix.IFLA_AF_SPEC|unix.NLA_F_NESTED, nil)
	spec.AddRtAttr(unix.AF_INET|unix.NLA_F_NESTED, nil).AddRtAttr(unix.IFLA_INET_CONF|unix.NLA_F_NESTED, nil).AddRtAttr(devconf[name].index+1, nl.Uint32Attr(uint32(number)))
	req := linkMessage(unix.RTM_SETLINK, unix.NLM_F_ACK, l.Attrs().Index)
	req.AddData(spec)
	_, err = s.route.Execute(req, 0)
	return err
}

// HostLinkWithSysctl is HostLink, and also returns a sysctl of the table devconf. It saves
// a request: for each one about a veth, the kernel searches the IDs of all namespaces.
func HostLinkWithSysctl(ep endpoint.Endpoint, name string) (netlink.Link, string, error) {
	l, attributes, err := nsHandle{route: netns.SocketPerRequest()}.describeName(ep.HostLink)
	if l == nil || l.Attrs().Name != ep.HostLink || !belongs(l, ep) {
		return nil, "", err
	}
	value, err := sysctlIn(attributes, name)
	return l, value, err
}

// SetSysctl sets one for IPv4, unless the link is gone.
func SetSysctl(host *netns.Route, l netlink.Link, name, value string) error {
	return unless(unix.ENODEV, nsHandle{route: host}.setIPv4Sysctl(l, name, value))
}

// skipStats is RTEXT_FILTER_SKIP_STATS (linux/rtnetlink.h).
const skipStats = 1 << 3

func linkMessage(kind, flags, index int) *nl.NetlinkRequest {
	link := nl.NewIfInfomsg(unix.AF_UNSPEC)
	link.Index = int32(index)
	req := nl.NewNetlinkRequest(kind, flags)
	req.AddData(link)
	return req
}

func linkRequest(index int) *nl.NetlinkRequest {
	req := linkMessage(unix.RTM_GETLINK, 0, index)
	req.AddData(nl.NewRtAttr(unix.IFLA_EXT_MASK, nl.Uint32Attr(skipStats)))
	return req
}
