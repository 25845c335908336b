package links

import (
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
)

// unreachablePriority comes right after the rule that finds the endpoints of a subnet.
const unreachablePriority = PoolPriority + 1

func unreachableRule(subnet netip.Prefix) *netlink.Rule {
	r := netlink.NewRule()
	r.Family = familyNumber(subnet.Addr())
	r.Dst = ipnet.From(subnet)
	r.Type = unix.FR_ACT_UNREACHABLE
	r.Priority = unreachablePriority
	r.Protocol = Protocol
	return r
}

// CloseUnusedAddresses makes the unused addresses of these subnets unreachable, and removes our other such
// rules. Else a policy that opens a container's subnet would also open machines behind the default route.
func (h *Host) CloseUnusedAddresses(subnets []netip.Prefix) error {
	have, err := nsHandle{route: h.route}.rules()
	missing := slices.Clone(subnets)
	for _, r := range have {
		if r.Protocol != Protocol || r.Priority != unreachablePriority {
			continue
		}
		if i := slices.Index(missing, ipnet.Prefix(r.Dst)); i >= 0 {
			missing = slices.Delete(missing, i, i+1)
		} else {
			err = errors.Join(err, unless(unix.ENOENT, h.route.RuleDel(unreachableRule(ipnet.Prefix(r.Dst)))))
		}
	}
	for _, subnet := range missing {
		err = errors.Join(err, unless(unix.EEXIST, h.route.RuleAdd(unreachableRule(subnet))))
	}
	return err
}

// HostAddresses returns those of all links, sorted and each once.
func HostAddresses() (all []netip.Addr, _ error) {
	addresses, err := net.InterfaceAddrs()
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p.Addr())
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all), err
}
