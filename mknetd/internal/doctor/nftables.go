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
	"mknet/mknetd/internal/quote"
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
	for _, need := range []need{
		{
			nft.Prerouting,
			nft.Packet{Protocol: unix.IPPROTO_TCP},
			func(endpoint.Endpoint, endpoint.Family) bool { return true },
			"all connections of %s", "accept packets from its pool",
		},
		{
			nft.Forward,
			nft.Packet{Protocol: unix.IPPROTO_TCP},
			func(endpoint.Endpoint, endpoint.Family) bool { return true },
			"all connections of %s to other machines", "accept packets from and to its pool",
		},
		{
			nft.Input,
			nft.Packet{Protocol: unix.IPPROTO_UDP, Port: table.ResolverPort, DNAT: true},
			func(ep endpoint.Endpoint, f endpoint.Family) bool {
				return slices.Contains(named, ep.Address) && (f == endpoint.IPv4 || slices.ContainsFunc(ep.DNS.Nameservers, isIPv6))
			},
			"the DNS queries of %s to mknet's resolver", fmt.Sprintf("accept UDP and TCP port %d", table.ResolverPort),
		},
		{
			nft.Input,
			nft.Packet{Protocol: unix.IPPROTO_UDP, Port: 53},
			func(ep endpoint.Endpoint, f endpoint.Family) bool {
				return !slices.Contains(named, ep.Address) && n.asksHost(ep, f)
			},
			"the DNS queries of %s to this host", "accept UDP and TCP port 53 from its pool",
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
		return one("the nftables chains cannot be checked: "+err.Error(), "run doctor again")
	}
	defer unix.Close(socket)
	var senders []endpoint.Endpoint
	var packets []nft.Packet
	for _, ep := range n.endpoints {
		if ep.IP(f).IsZero() || !need.has(ep, f) {
			continue
		}
		// By netlink the kernel would search the IDs of all namespaces for each veth.
		if req, err := unix.NewIfreq(ep.HostLink); err == nil && unix.IoctlIfreq(socket, unix.SIOCGIFINDEX, req) == nil { // checkObjects reports a missing link
			p := need.packet
			p.Link, p.LinkIndex, p.Source = ep.HostLink, int(req.Uint32()), ep.IP(f).Address
			senders, packets = append(senders, ep), append(packets, p)
		}
	}
	refusals, err := nft.Refusals(need.hook, packets)
	if err != nil && !lacksNFTables(err) {
		return one("the nftables chains cannot be checked: "+err.Error(), "run doctor again")
	}
	n.noteError(err, nfTables.fix)
	for _, r := range refusals {
		first := senders[r.Packets[0]]
		if r.Family == nft.FamilyName(f) && r.Table == "filter" && n.denied(first, f) {
			continue // checkDenials names the rule
		}
		found = append(found, Finding{
			What: fmt.Sprintf("chain %s of the nftables table %s refuses ", r.Chain, r.Table) + fmt.Sprintf(need.what, more(Name(first)+" ("+first.IP(f).Address.String()+")", len(r.Packets))),
			Do:   fmt.Sprintf("nothing if you want that. Otherwise %s there: nft list chain %s %s %s", need.cure, r.Family, quote.Word(r.Table), quote.Word(r.Chain)),
		})
	}
	return found
}

func (n *Input) denied(ep endpoint.Endpoint, f endpoint.Family) bool {
	return slices.ContainsFunc(n.denials(), func(d firewall.Denial) bool {
		return d.Program == firewall.Command(f) && slices.ContainsFunc(d.Endpoints, func(other endpoint.Endpoint) bool { return other.Generation == ep.Generation })
	})
}
