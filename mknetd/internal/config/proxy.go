package config

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"mknet/spec/policy"
)

const maxProxies = 8

// ErrLoopbackProxy follows the proxy's name in a message.
var ErrLoopbackProxy = errors.New("is on the loopback, which no workload can reach. Let the proxy also listen on " +
	"another address of this host, and admit only mknet's pools there. Put that address into the key proxy, " +
	"and into http_proxy and https_proxy")

// checkProxy gives each entry of the key proxy the form HOST:PORT. Its faults repeat no value, because of passwords.
func (c *Config) checkProxy(f *faults) {
	if len(c.Proxy) > maxProxies {
		f.add("proxy", "has %d entries, at most %d are allowed", len(c.Proxy), maxProxies)
	}
	for i, text := range c.Proxy {
		plain, fault := plainProxy(text)
		if fault != "" {
			f.add(fmt.Sprintf("proxy[%d]", i), "%s", fault)
		}
		c.Proxy[i] = plain
	}
}

func plainProxy(text string) (plain, fault string) {
	const form = "must be a name or an address with a port, such as proxy.example.net:3128"
	text = strings.TrimSuffix(strings.TrimPrefix(strings.ToLower(text), "http://"), "/")
	host, digits, _ := net.SplitHostPort(text) // an error leaves no digits
	port, _ := strconv.ParseUint(digits, 10, 32)
	address, notAddress := netip.ParseAddr(host)
	name, notName := policy.ParseDomain(host)
	switch {
	case strings.Contains(text, "@"):
		return "", "must have no user or password: those stay in each client's http_proxy and https_proxy"
	case strings.Contains(text, "://"):
		return "", "must be a plain HTTP proxy, because mknet must read its requests"
	case port == 0 || port > 65535, notAddress != nil && (notName != nil || strings.Contains(name, "*")):
		return "", form
	case address.IsLoopback(), notAddress != nil && NamesLoopback(name):
		return "", ErrLoopbackProxy.Error()
	case notAddress == nil && (!address.IsGlobalUnicast() || address.Zone() != ""):
		return "", "must be an address that a workload can reach, and so no unspecified, multicast or link-local one"
	case notAddress == nil:
		name = address.Unmap().String()
	}
	return net.JoinHostPort(name, fmt.Sprint(port)), ""
}

// NamesLoopback reports whether a name has only loopback addresses, as Debian gives one to the host's own name. It
// reads only /etc/hosts, so that no DNS server can delay a command or keep mknetd from starting.
func NamesLoopback(name string) bool {
	noDNS := func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }
	addresses, err := (&net.Resolver{Dial: noDNS}).LookupNetIP(context.Background(), "ip", name)
	onlyLoopback := err == nil && len(slices.DeleteFunc(addresses, netip.Addr.IsLoopback)) == 0
	return onlyLoopback || strings.HasSuffix("."+name, ".localhost")
}

// HasProxyName reports whether the key proxy has a name, and not only addresses.
func (c Config) HasProxyName() bool {
	for _, text := range c.Proxy {
		if _, err := netip.ParseAddrPort(text); err != nil {
			return true
		}
	}
	return false
}
