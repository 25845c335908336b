package run

import (
	"os"

	"mknet/internal/linux/hostdns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// anyServer serves if the host names only servers on its loopback: mknet redirects the queries.
const anyServer = "192.0.2.53"

// chooseDNS returns the DNS settings of a workload, which cannot reach a cache on the host's loopback.
func chooseDNS(cfg api.DaemonConfig) endpoint.DNS {
	dns := hostdns.ForChild(endpoint.DNS{}, cfg.Resolver, false, os.DirFS("/"))
	if len(dns.Nameservers) == 0 {
		dns.Nameservers = []string{anyServer}
	}
	return dns
}
