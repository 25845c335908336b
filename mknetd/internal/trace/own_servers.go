package trace

import (
	"context"
	"fmt"
	"net/netip"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// asking returns the job that sends a query from the same sender.
func (j job) asking(server netip.Addr, query []byte) job {
	from := j.sender.IP(endpoint.FamilyOf(server)).Address
	return job{
		flow:   flow{From: from, To: server, Protocol: policy.UDP, Port: dnsPort, payload: query},
		sender: j.sender,
		ns:     j.ns,
	}
}

// knowsServers reports whether the record has the endpoint's DNS servers. A pod's runtime may choose them itself.
func knowsServers(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() || len(serversOf(ep)) > 0 }

// askOwnServers resolves a name as an endpoint without the DNS proxy does: it asks each of its servers, through its
// policies. If no address comes, it makes the hop say why.
func (t *Tracer) askOwnServers(ctx context.Context, j job, name string, s *hop) ([]netip.Addr, error) {
	query, err := queryFor(name, j.family().record)
	if err != nil {
		return nil, err
	}
	why := "it has no DNS server; set resolver.nameservers"
	for _, server := range serversOf(*j.sender) {
		asking := j.asking(server, query)
		reply, err := t.exchange(ctx, asking)
		if err != nil {
			return nil, err
		}
		found, said := addressesIn(reply, j.family(), "the DNS server")
		switch {
		case len(found) > 0:
			s.Why += ", so its DNS server " + server.String() + " has looked it up"
			return found, nil
		case reply == nil:
			path, err := t.runWhole(ctx, asking, nil)
			if err != nil {
				return nil, err
			}
			why = fmt.Sprintf("its DNS server %s does not reply: %s", server, path.Because)
		case reply.Truncated:
			s.Outcome = api.Unknown
			s.Why += ", but the reply is too long for UDP: trace one of its addresses"
			return nil, nil
		case reply.RCode == dns.RCodeSuccess, reply.RCode == dns.RCodeNameError:
			return nil, api.Errorf(api.NotFound, "%q: is no endpoint, and has no %s address: %s",
				name, j.family(), said)
		default:
			why = fmt.Sprintf("it asks %s, and %s", server, said)
		}
	}
	s.Outcome = api.Dropped
	s.Why = "the endpoint cannot resolve the name: " + why
	return nil, nil
}
