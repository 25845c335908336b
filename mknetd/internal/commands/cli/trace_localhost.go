package cli

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/traits"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// traceLocalhost says whether an endpoint has a port of the host's localhost. It sends nothing,
// because a relay carries these connections, and no packet passes the node.
func traceLocalhost(ctx context.Context, c *client.Client, from string, to traceTarget) (specapi.TraceReply, error) {
	found, err := findAll(ctx, c, from)
	if err != nil {
		return specapi.TraceReply{}, err
	}
	ep := found[0] // replicas are of one kind
	protocol, ok := policy.ParseProtocol(cmp.Or(to.protocol, "tcp"))
	s := specapi.TraceStation{Outcome: specapi.Dropped, Object: "the host's localhost"}
	var reason endpoint.Reason
	switch {
	case !ok:
		return specapi.TraceReply{}, fmt.Errorf("--proto %q: must be icmp, tcp or udp", to.protocol)
	case protocol != policy.TCP:
		s.Why = "only TCP can reach it"
	case !lists.IsJob(ep) && !traits.Of(ep).RelaysLocalhost:
		s.Why = "this endpoint has a localhost of its own, and no way to that of the host"
	default:
		list, err := lists.Of(ep)
		open := list.Ports()
		if lists.IsJob(ep) { // the job knows which ports are really open
			open, err = c.LocalPorts(ctx, ep.Generation)
		}
		if err != nil {
			return specapi.TraceReply{}, err
		}
		s.Why = fmt.Sprintf("the port is closed; to open it: mknetd policy allow %s localhost:%d", quote.Word(from), to.port)
		if list.Held().Denials.HasHostPort(to.port) {
			s.Why = "a denial of the list closes the port"
		}
		if slices.Contains(open.Localhost, to.port) {
			s.Outcome = specapi.Passes
			reason = specapi.PortForwarded
			s.Why = "mknet forwards this port; trace has not tried the server"
		}
	}
	return specapi.TraceReply{
		From:     ep.Address,
		To:       netip.AddrFrom4([4]byte{127, 0, 0, 1}),
		Protocol: protocol.String(),
		Port:     to.port,
		Stations: []specapi.TraceStation{s},
		Verdict:  s.Outcome,
		Reason:   reason,
		Because:  s.Object + ": " + s.Why,
	}, nil
}
