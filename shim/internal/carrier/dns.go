package carrier

import (
	"errors"
	"strings"

	"mknet/shim/session"
	"mknet/spec/endpoint"
)

// dnsFor returns the DNS settings to offer to the agent.
func (c *Carrier) dnsFor(ep endpoint.Endpoint) endpoint.DNS {
	if c.withoutDNS {
		return endpoint.DNS{}
	}
	return ep.DNS
}

// noteRefusedDNS stops offering DNS if err says that the agent cannot store it. The agents of
// releases 0.1 and 0.2 refuse the whole link then, for example with a read-only /etc. Their
// guests had a network before mknetd gave them DNS servers by default.
func (c *Carrier) noteRefusedDNS(err error) {
	var refused *session.RefusedError
	if c.withoutDNS || !errors.As(err, &refused) || !strings.Contains(refused.Text, ": resolver: ") {
		return
	}
	c.withoutDNS = true
	c.cfg.Log.Warn("the child gets no DNS servers, because its agent cannot write them", "err", err)
}
