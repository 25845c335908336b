package config

import (
	"fmt"
	"net/netip"
	"time"

	"mknet/internal/linux/hostdns"
)

const (
	maxQueryRate = 1_000_000
	// clusterQueryRate is the default in a cluster. There one lookup asks for A and AAAA with up to
	// six search domains and without one, so 500 lookups are 7,000 queries.
	clusterQueryRate = 8000
)

// Names configures the resolver for rules with domain names.
type Names struct {
	Servers []string      `json:"servers" example:"[192.0.2.53, '127.0.0.1:5353']" doc:"DNS servers that the DNS proxy asks (default: resolver.nameservers, else those of /etc/resolv.conf; in Kubernetes the cluster's)"`
	Keep    time.Duration `json:"keep" example:"10m" doc:"how long a resolved address stays open for new connections, if its TTL is shorter"`
	Rate    int           `json:"rate" example:"2000" doc:"queries per second that one endpoint may send to the DNS proxy (0: no limit; in Kubernetes the default is 8000)"`
}

// applyClusterRate changes the default of names.rate for a node of a cluster.
func (c *Config) applyClusterRate(file any, flags map[string]string) {
	keys, _ := file.(map[string]any)
	names, _ := keys["names"].(map[string]any)
	if c.Kubernetes.Enabled() && names["rate"] == nil && flags["names.rate"] == "" {
		c.Names.Rate = clusterQueryRate
	}
}

func (n Names) check(f *faults) {
	if len(n.Servers) > hostdns.MaxServers {
		f.add("names.servers", "has %d servers, at most %d are allowed", len(n.Servers), hostdns.MaxServers)
	}
	for i, text := range n.Servers {
		if _, ok := hostdns.ParseServer(text); !ok {
			f.add(fmt.Sprintf("names.servers[%d]", i), "%.200q must be an address like 192.0.2.53 or 192.0.2.53:5353", text)
		}
	}
	if n.Rate < 0 || n.Rate > maxQueryRate {
		f.add("names.rate", "%d must be from 0 (no limit) to %d", n.Rate, maxQueryRate)
	}
}

// NameServers returns the configured servers of the resolver. Without any it follows
// /etc/resolv.conf, in which kubelet gives its pod the cluster's servers.
func (c Config) NameServers() []netip.AddrPort {
	if len(c.Names.Servers) > 0 || c.Kubernetes.Enabled() {
		return hostdns.Servers(c.Names.Servers)
	}
	return hostdns.Servers(c.Resolver.Nameservers)
}
