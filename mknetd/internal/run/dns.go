package run

import (
	"context"
	"os"

	"mknet/mknetd/internal/system/hostdns"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// anyServer serves if the host names only servers on its loopback: mknet redirects the queries.
const anyServer = "192.0.2.53"

// chooseDNS returns the DNS settings of a workload, which cannot reach a cache on the host's loopback.
func chooseDNS(ctx context.Context, c *client.Client) (endpoint.DNS, error) {
	cfg, err := c.Config(ctx)
	dns := hostdns.ForChild(endpoint.DNS{}, cfg.Resolver, false, os.DirFS("/"))
	if len(dns.Nameservers) == 0 {
		dns.Nameservers = []string{anyServer}
	}
	return dns, err
}
