// Package foreign blocks the links that a runtime adds to a confined pod or container without asking mknet. Its rules
// are in the workload's namespace and name no such link. So they hold before one comes, and while mknetd is down.
package foreign

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const (
	tableName = "mknet-foreign"
	// usualLinks is how many of the names eth0, eth1, ... and net0, net1, ... are blocked in advance. Docker, podman and
	// Multus use these, unless the user chooses one. A wildcard would make `nft list` hang in nftables 1.0.6.
	usualLinks = 64
)

// Block lets only mknet's links carry packets into and out of the namespace. Call Update if a link comes or goes.
func Block(ns *netns.Namespace) error { return BlockAlso(ns, nil) }

// BlockAlso is Block, but also blocks the links of some of mknet's endpoints. Call it again in place of Update.
func BlockAlso(ns *netns.Namespace, open []endpoint.Generation) error {
	own, others, err := links.Inside(ns, open...)
	if err != nil {
		return err
	}
	for _, l := range own {
		if l.Attrs().Group != links.InsideGroup {
			err = errors.Join(err, ns.Netlink().LinkSetGroup(l, links.InsideGroup))
		}
	}
	for _, l := range others {
		if l.Attrs().Group == links.InsideGroup {
			err = errors.Join(err, ns.Netlink().LinkSetGroup(l, 0))
		}
	}
	forwards, unknown := dockerdMayForward(ns, own, others)
	err = errors.Join(err, unknown, ns.Do(func() error {
		hasLeft := len(own) == 0 && has(packetTable(endpoint.IPv4)) // mknetd will not see the next link
		return errors.Join(blockPackets(), blockFrames(others), setTable(dockerdTable(), forwards || hasLeft))
	}))
	if err != nil {
		return fmt.Errorf("block the networks of other drivers: %w", err)
	}
	return nil
}

// opening keeps an Update from restoring the rules that an Unblock removes meanwhile.
var opening sync.RWMutex

// Update is Block for a namespace that is blocked already. It changes no other.
func Update(ns *netns.Namespace) error {
	opening.RLock()
	defer opening.RUnlock()
	if !IsBlocked(ns) {
		return nil
	}
	return Block(ns)
}

// Unblock undoes Block.
func Unblock(ns *netns.Namespace) error {
	opening.Lock()
	defer opening.Unlock()
	return ns.Do(func() error {
		if !has(packetTable(endpoint.IPv4)) {
			return nil
		}
		err := errors.Join(nft.RemoveEgress(tableName), setTable(dockerdTable(), false),
			setTable(packetTable(endpoint.IPv6), false))
		if err != nil {
			return err // the last table makes the next call try again
		}
		return setTable(packetTable(endpoint.IPv4), false)
	})
}

// IsBlocked reports whether Block has run in the namespace.
func IsBlocked(ns *netns.Namespace) (blocked bool) {
	_ = ns.Do(func() error { // a namespace that cannot be entered has no rules of ours
		blocked = has(packetTable(endpoint.IPv4))
		return nil
	})
	return blocked
}

func has(t nft.Table) bool { return !nft.LacksChain(t.Family, t.Name, t.Chains[0].Name) }

// setTable makes or removes a table in the present namespace. The rules never change, so it keeps one that exists.
func setTable(t nft.Table, wanted bool) error {
	if has(t) == wanted {
		return nil
	}
	if !wanted {
		_, err := t.Remove()
		return err
	}
	conn, err := t.Make()
	if err != nil {
		return err
	}
	go conn.Close() //nolint:errcheck // this can wait for the kernel, and the container need not
	return nil
}

func blockPackets() error {
	if !has(packetTable(endpoint.IPv4)) {
		var names []string
		for i := range usualLinks {
			names = append(names, fmt.Sprint("eth", i), fmt.Sprint("net", i))
		}
		// Linux 6.16 and newer hook a link when it comes. On older kernels only blockFrames stops frames.
		_ = nft.AddEgress(tableName, "usual", names, dropFrames())
	}
	err := setTable(packetTable(endpoint.IPv4), true)
	if _, noIPv6 := os.Stat("/proc/sys/net/ipv6"); noIPv6 != nil {
		return err
	}
	return errors.Join(err, setTable(packetTable(endpoint.IPv6), true))
}

// blockFrames stops the frames of packet sockets, which pass no hook of IP.
func blockFrames(others []netlink.Link) (err error) {
	for _, l := range others {
		name := l.Attrs().Name
		err = errors.Join(err, nft.AddEgress(tableName, "link-"+name, []string{name}, dropFrames()))
	}
	return err
}

func dropFrames() []nft.Expression {
	return append(nft.Not(isOwn(expr.MetaKeyOIFGROUP)), nft.Drop)
}

func isOwn(group expr.MetaKey) []nft.Expression {
	return []nft.Expression{nft.Meta(group), nft.Equal(nft.Number(links.InsideGroup))}
}

func packetTable(f endpoint.Family) nft.Table {
	const beforeConntrack = -300
	return nft.Table{Family: f, Name: tableName, Chains: []nft.Chain{{
		Name: "out", Hook: nft.Postrouting,
		Rules: onlyOwnLinks(expr.MetaKeyOIFGROUP, expr.MetaKeyOIFTYPE, nft.ToKind),
	}, {
		Name: "in", Hook: nft.Prerouting, Priority: beforeConntrack,
		Rules: onlyOwnLinks(expr.MetaKeyIIFGROUP, expr.MetaKeyIIFTYPE, nft.FromKind),
	}}}
}

// onlyOwnLinks drops the packets of foreign Ethernet links. It spares the container's own VPNs and nested containers,
// because their packets leave by another link in the end.
func onlyOwnLinks(group, linkType expr.MetaKey, ofKind func(string) []nft.Expression) [][]nft.Expression {
	ethernet := binary.NativeEndian.AppendUint16(nil, unix.ARPHRD_ETHER)
	rules := [][]nft.Expression{
		append(isOwn(group), nft.Accept),
		append(nft.Not([]nft.Expression{nft.Meta(linkType), nft.Equal(ethernet)}), nft.Accept),
	}
	for _, kind := range []string{"bridge", "tun", "dummy", "vxlan"} {
		rules = append(rules, append(ofKind(kind), nft.Accept))
	}
	return append(rules, []nft.Expression{nft.Drop})
}

// dockerdTable drops all queries to dockerd's DNS server. Those for mknet's relay have another address by then.
func dockerdTable() nft.Table {
	toDockerd := nft.InPrefix(nft.Destination, netip.MustParsePrefix("127.0.0.11/32"))
	return nft.Table{Name: "mknet-dockerd", Chains: []nft.Chain{
		{Name: "queries", Hook: nft.Postrouting, Rules: [][]nft.Expression{append(toDockerd, nft.Drop)}},
	}}
}

// DockerdWouldLeak reports whether a query to dockerd could leave the host although the namespace is blocked. Unlike
// the rules, it does not wait for an Update.
func DockerdWouldLeak(ns *netns.Namespace) bool {
	own, others, err := links.Inside(ns)
	forwards, _ := dockerdMayForward(ns, own, others) // true after an error
	return (err != nil || forwards) && IsBlocked(ns)
}

// dockerdMayForward reports whether dockerd may pass the container's DNS queries on from the host's namespace. It does
// once it has given the container a gateway, which fails in a family where mknet has the default route.
func dockerdMayForward(ns *netns.Namespace, own, others []netlink.Link) (bool, error) {
	for _, l := range others {
		for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
			addresses, err := ns.Netlink().AddrList(l, family)
			if err != nil {
				return true, err
			}
			if !slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.IsGlobalUnicast() }) {
				continue
			}
			routes, err := ns.Netlink().RouteList(nil, family)
			if err != nil || !slices.ContainsFunc(routes, isDefaultBy(own)) {
				return true, err
			}
		}
	}
	return false, nil
}

func isDefaultBy(own []netlink.Link) func(netlink.Route) bool {
	return func(r netlink.Route) bool {
		isDefault := r.Dst == nil || !slices.ContainsFunc(r.Dst.Mask, func(b byte) bool { return b != 0 })
		return isDefault && slices.ContainsFunc(own, func(l netlink.Link) bool { return l.Attrs().Index == r.LinkIndex })
	}
}
