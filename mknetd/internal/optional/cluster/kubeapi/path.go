package kubeapi

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"

	"mknet/internal/linux/hostdns"
	"mknet/spec/endpoint"
)

const (
	resolveEvery   = 30 * time.Second
	resolveTimeout = 2 * time.Second
)

// Path is the network between this host and the API server. It is not safe for concurrent use.
type Path struct {
	client   *http.Client
	url      string
	root     fs.FS
	hosts    []pathHost
	resolved time.Time
}

type pathHost struct {
	role      string
	name      string // empty if the configuration has an address
	addresses []netip.Addr
}

// Hop is an address that this host needs for a call to the API server.
type Hop struct {
	Role string // such as "the API server"
	Addr netip.Addr
}

// NewPath makes no call. root is the host's root directory, with its resolv.conf.
func NewPath(cfg *rest.Config, root fs.FS) (*Path, error) {
	server, _, err := rest.DefaultServerUrlFor(cfg)
	if err != nil {
		return nil, err
	}
	cfg = rest.CopyConfig(cfg)
	cfg.Dial = new(net.Dialer).DialContext // so client-go shares no connection with the watches
	if cfg.Proxy == nil {
		cfg.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	proxy, err := cfg.Proxy(&http.Request{URL: server})
	if err != nil {
		return nil, err
	}
	p := &Path{url: server.JoinPath("version").String(), root: root}
	p.hosts = []pathHost{newPathHost("the API server", server.Hostname())}
	if proxy != nil {
		p.hosts = append(p.hosts, newPathHost("the proxy for the API server", proxy.Hostname()))
	}
	p.client, err = rest.HTTPClientFor(cfg)
	return p, err
}

func newPathHost(role, host string) pathHost {
	if a, err := netip.ParseAddr(host); err == nil {
		return pathHost{role: role, addresses: []netip.Addr{a.Unmap()}}
	}
	return pathHost{role: role, name: host}
}

// NeedsDNS returns true if the API server or its proxy is given by name.
func (p *Path) NeedsDNS() bool {
	return slices.ContainsFunc(p.hosts, func(h pathHost) bool { return h.name != "" })
}

// ConfiguredIn returns true if the range has an address from the configuration. Unlike Hops, it trusts no DNS reply.
func (p *Path) ConfiguredIn(r netip.Prefix) bool {
	return slices.ContainsFunc(p.hosts, func(h pathHost) bool { return h.name == "" && r.Contains(h.addresses[0]) })
}

// Hops returns the API server, its proxy, and the DNS servers that find them. It cannot see behind a
// Service or a local load balancer: only Try does.
func (p *Path) Hops(ctx context.Context) (hops []Hop) {
	if time.Since(p.resolved) >= resolveEvery {
		p.resolve(ctx)
	}
	for _, h := range p.hosts {
		for _, a := range h.addresses {
			hops = append(hops, Hop{h.role, a.Unmap()})
		}
	}
	if p.NeedsDNS() {
		behindCache := hostdns.ForChild(endpoint.DNS{}, endpoint.DNS{}, true, p.root).Nameservers
		for _, server := range slices.Concat(hostdns.OfHost(p.root), hostdns.Servers(behindCache)) {
			hops = append(hops, Hop{"the DNS server that finds the API server", server.Addr()})
		}
	}
	return hops
}

// resolve updates the addresses of names. After an error the last ones stay.
func (p *Path) resolve(ctx context.Context) {
	p.resolved = time.Now()
	for i, h := range p.hosts {
		if h.name == "" {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
		addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", h.name)
		cancel()
		if err == nil {
			p.hosts[i].addresses = addresses
		}
	}
}

// Try calls the API server on a new connection. A refusal counts as a reply, but the error of a gateway does not.
func (p *Path) Try(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	call, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url, nil)
	if err != nil {
		return err
	}
	call.Close = true
	reply, err := p.client.Do(call)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode >= http.StatusInternalServerError {
		return fmt.Errorf("GET %s: %s", p.url, reply.Status)
	}
	return nil
}
