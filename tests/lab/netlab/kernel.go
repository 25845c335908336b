package netlab

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Snapshots use netlink, because each test takes several, and running programs took longer
// than many tests.

// dump repeats a list that the kernel reports as interrupted.
func dump[T any](list func() ([]T, error)) ([]T, error) {
	for range 20 {
		all, err := list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
	return nil, netlink.ErrDumpInterrupted
}

// LinksIn returns the names of the links in a namespace, in the kernel's order.
func LinksIn(path string) (names []string, err error) {
	err = enter(path, func() error {
		links, err := dump(netlink.LinkList)
		for _, l := range links {
			names = append(names, l.Attrs().Name)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("links of %s: %w", path, err)
	}
	return names, nil
}

// addNetwork adds links, IPv4 addresses, routes and rules, and the tables of traces. It
// omits attributes that change by themselves, for example the flags of a link.
func (s Snapshot) addNetwork() error {
	add := func(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }
	names := map[int]string{}
	links, err1 := dump(netlink.LinkList)
	for _, l := range links {
		names[l.Attrs().Index] = l.Attrs().Name
		add("link: %s", l.Attrs().Name)
	}
	addresses, err2 := dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	for _, a := range addresses {
		add("addr: %s %s peer %v scope %d flags %#x label %q", names[a.LinkIndex], a.IPNet, a.Peer, a.Scope, a.Flags, a.Label)
	}
	routes, err3 := dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	for _, r := range routes {
		if r.Family != unix.AF_INET && (r.Protocol == unix.RTPROT_KERNEL || r.Protocol == unix.RTPROT_RA) { // they come at any time
			continue
		}
		add("route: %v type %d via %v dev %s hops %v table %d scope %d proto %d src %v metric %d tos %d mtu %d advmss %d flags %#x",
			r.Dst, r.Type, r.Gw, names[r.LinkIndex], r.MultiPath, r.Table, r.Scope, r.Protocol, r.Src, r.Priority, r.Tos, r.MTU, r.AdvMSS,
			r.Flags&^(unix.RTNH_F_DEAD|unix.RTNH_F_LINKDOWN))
	}
	rules, err4 := dump(func() ([]netlink.Rule, error) { return netlink.RuleList(netlink.FAMILY_ALL) })
	for _, r := range rules {
		if r.Protocol == unix.RTPROT_KERNEL && r.Family != unix.AF_INET { // they come with a module
			continue
		}
		mask := uint32(0)
		if r.Mask != nil {
			mask = *r.Mask
		}
		add("rule: %d: not %t from %v to %v mark %#x/%#x iif %q oif %q table %d", r.Priority, r.Invert, r.Src, r.Dst, r.Mark, mask, r.IifName, r.OifName, r.Table)
	}
	// The tables of iptables stay after the first use.
	tables, err5 := dump(func() ([]syscall.NetlinkRouteAttr, error) { return askNftables(unix.NFT_MSG_GETTABLE, unix.NLM_F_DUMP) })
	for _, a := range tables {
		if name := unix.ByteSliceToString(a.Value); a.Attr.Type == unix.NFTA_TABLE_NAME && strings.HasPrefix(name, "mknet") {
			add("nft: %s", name)
		}
	}
	return errors.Join(err1, err2, err3, err4, err5)
}

// savedRules returns the output of a save program ("iptables-nft-save"). It runs the
// program only if the kernel's rules have changed.
func savedRules(save string) (string, error) {
	if save == "iptables-legacy-save" {
		names, err := os.ReadFile("/proc/thread-self/net/ip_tables_names")
		if err == nil && strings.TrimSpace(string(names)) == "" || errors.Is(err, os.ErrNotExist) {
			return "", nil
		}
		return Try(save)
	}
	generation, err := nftGeneration()
	if err != nil {
		return Try(save)
	}
	nftSaved.Lock()
	defer nftSaved.Unlock()
	if nftSaved.known && nftSaved.generation == generation {
		return nftSaved.text, nil
	}
	text, err := Try(save)
	if err != nil {
		return "", err
	}
	// If the rules change during the call, they get a new generation, and the next call
	// reads them again.
	nftSaved.text, nftSaved.generation, nftSaved.known = text, generation, true
	return text, nil
}

// nftSaved is the last output of iptables-nft-save.
var nftSaved struct {
	sync.Mutex
	known      bool
	generation uint32
	text       string
}

// nftGeneration returns the generation of the rules in this namespace. Every change raises
// it (nft_gen_info of net/netfilter/nf_tables_api.c).
func nftGeneration() (uint32, error) {
	attrs, err := askNftables(unix.NFT_MSG_GETGEN, 0)
	if err != nil {
		return 0, err
	}
	const generationID = 1 // NFTA_GEN_ID
	for _, a := range attrs {
		if a.Attr.Type == generationID && len(a.Value) == 4 {
			return nl.Swap32(nl.NativeEndian().Uint32(a.Value)), nil
		}
	}
	return 0, errors.New("nftables says no generation")
}

// askNftables returns the attributes of all answers.
func askNftables(message, flags int) (all []syscall.NetlinkRouteAttr, err error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|message, flags)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_UNSPEC, Version: nl.NFNETLINK_V0})
	answers, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return nil, fmt.Errorf("ask nftables: %w", err)
	}
	for _, m := range answers {
		attrs, err := nl.ParseRouteAttr(m[min(nl.SizeofNfgenmsg, len(m)):])
		if err != nil {
			return nil, err
		}
		all = append(all, attrs...)
	}
	return all, nil
}
