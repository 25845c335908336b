package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/table"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// need is traffic without which some endpoints have no useful network.
type need struct {
	hook       uint32
	packet     nft.Packet
	has        func(endpoint.Endpoint, endpoint.Family) bool
	what, cure string // what has a %s for the endpoints
}

// checkNFTables names native chains that cut endpoints off. Our accept ends only the chain
// that it is in.
func checkNFTables(_ context.Context, n *Input) (found []Finding) {
	named, err := datapath.WithNames(n.Config.PinDir())
	n.noteMapError(err)
	_, noResolver := n.resolverOrigin()
	for _, need := range []need{
		{
			nft.Prerouting,
			nft.Packet{Protocol: unix.IPPROTO_TCP},
			func(endpoint.Endpoint, endpoint.Family) bool { return true },
			"all connections of %s", "accept packets from endpoints",
		},
		{
			nft.Forward,
			nft.Packet{Protocol: unix.IPPROTO_TCP},
			func(endpoint.Endpoint, endpoint.Family) bool { return true },
			"all connections of %s to other machines", "accept packets from endpoints and their replies",
		},
		{
			nft.Input,
			nft.Packet{Protocol: unix.IPPROTO_UDP, Port: table.ResolverPort, DNAT: true},
			func(ep endpoint.Endpoint, f endpoint.Family) bool {
				hasNames := slices.Contains(named, ep.Address) || (isStandIn(ep) && noResolver == nil)
				return hasNames && (f == endpoint.IPv4 || slices.ContainsFunc(ep.DNS.Nameservers, isIPv6))
			},
			"the DNS queries of %s to mknet's resolver", fmt.Sprintf("accept UDP and TCP port %d", table.ResolverPort),
		},
		{
			nft.Input,
			nft.Packet{Protocol: unix.IPPROTO_UDP, Port: 53},
			func(ep endpoint.Endpoint, f endpoint.Family) bool {
				return !slices.Contains(named, ep.Address) && n.asksHost(ep, f)
			},
			"the DNS queries of %s to this host", "accept UDP and TCP port 53 from endpoints",
		},
	} {
		for _, f := range n.families() {
			found = append(found, n.refusals(need, f)...)
		}
	}
	return found
}

// lacksNFTables recognizes a kernel without nf_tables, which checkKernel reports.
func lacksNFTables(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP)
}

func isIPv6(address string) bool { return strings.Contains(address, ":") }

func (n *Input) refusals(need need, f endpoint.Family) (found []Finding) {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return one("the nftables chains cannot be checked: "+err.Error(), n.runAgain())
	}
	defer unix.Close(socket)
	var senders []endpoint.Endpoint
	var packets []nft.Packet
	for _, ep := range n.withStandIns() {
		if ep.IP(f).IsZero() || !need.has(ep, f) {
			continue
		}
		p := need.packet
		p.Link = ep.HostLink
		p.LinkIndex = linkIndex(socket, ep.HostLink)
		p.Source = ep.IP(f).Address
		if p.LinkIndex != 0 || isStandIn(ep) { // checkObjects reports a missing link
			senders = append(senders, ep)
			packets = append(packets, p)
		}
	}
	refusals, err := nft.Refusals(need.hook, packets)
	if err != nil && !lacksNFTables(err) {
		return one("the nftables chains cannot be checked: "+err.Error(), n.runAgain())
	}
	n.noteError(err, nfTables.fix)
	for _, r := range refusals {
		first := senders[r.Packets[0]]
		if r.Family == nft.FamilyName(f) && r.Table == "filter" && n.denied(first, f) {
			continue // checkDenials names the rule
		}
		var refused []endpoint.Endpoint
		for _, i := range r.Packets {
			refused = append(refused, senders[i])
		}
		traffic := fmt.Sprintf(need.what, nameAffected(refused, first.IP(f).Address.String()))
		found = append(found, Finding{
			What: fmt.Sprintf("chain %s of the nftables table %s refuses %s", r.Chain, r.Table, traffic),
			Do:   need.advice(r, n.prefixesOf(refused, f)),
		})
	}
	return found
}

// linkIndex returns the index of a link, or 0. By netlink the kernel would search the IDs of all namespaces for
// each veth.
func linkIndex(socket int, name string) int {
	req, err := unix.NewIfreq(name)
	if err != nil {
		return 0
	}
	if err := unix.IoctlIfreq(socket, unix.SIOCGIFINDEX, req); err != nil {
		return 0
	}
	return int(req.Uint32())
}

func (n *Input) denied(ep endpoint.Endpoint, f endpoint.Family) bool {
	return slices.ContainsFunc(n.denials(), func(d firewall.Denial) bool {
		return d.Program == n.inFlavour(firewall.Command(f)) &&
			slices.ContainsFunc(d.Endpoints, func(other endpoint.Endpoint) bool { return other.Generation == ep.Generation })
	})
}
