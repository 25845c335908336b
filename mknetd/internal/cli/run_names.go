package cli

import (
	"context"
	"os"
	"regexp"
	"strings"

	"mknet/mknetd/internal/system/hostdns"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// anyServer serves if the host names only servers on its loopback: mknet redirects the queries.
const anyServer = "192.0.2.53"

// dnsOfRun returns the DNS settings for a command. Like a child, it cannot reach a cache on the
// host's loopback.
func dnsOfRun(ctx context.Context, c *client.Client) (endpoint.DNS, error) {
	cfg, err := c.Config(ctx)
	dns := hostdns.ForChild(endpoint.DNS{}, cfg.Resolver, false, os.DirFS("/"))
	if len(dns.Nameservers) == 0 {
		dns.Nameservers = []string{anyServer}
	}
	return dns, err
}

var hostsLine = regexp.MustCompile(`(?m)^\s*hosts\s*:.*$`)

// nameFiles returns the files by which a command resolves all names by DNS. Only then does a
// name open its addresses.
func nameFiles(dns endpoint.DNS) map[string]string {
	var text strings.Builder
	for _, server := range dns.Nameservers {
		text.WriteString("nameserver " + server + "\n")
	}
	if dns.Domain != "" {
		text.WriteString("domain " + dns.Domain + "\n")
	}
	if len(dns.Search) > 0 {
		text.WriteString("search " + strings.Join(dns.Search, " ") + "\n")
	}
	if len(dns.Options) > 0 {
		text.WriteString("options " + strings.Join(dns.Options, " ") + "\n")
	}
	files := map[string]string{"/etc/resolv.conf": text.String()}
	if hosts, err := os.ReadFile("/etc/nsswitch.conf"); err == nil {
		files["/etc/nsswitch.conf"] = hostsLine.ReplaceAllString(string(hosts), "hosts: files dns")
	}
	if _, err := os.Lstat("/etc/hosts"); err == nil {
		self, _ := os.Hostname() // some programs resolve it
		files["/etc/hosts"] = "127.0.0.1 localhost " + self + "\n::1 localhost\n"
	}
	return files
}
