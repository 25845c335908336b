package resolver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/fib"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/datapath"
)

const (
	proxyInterval = 30 * time.Second
	proxyTimeout  = 3 * time.Second
	// proxyMemory keeps the tunnels to an address that a DNS server names only now and then.
	proxyMemory = time.Hour
)

// proxyLookup is the result of a lookup of the key proxy.
type proxyLookup struct {
	byName   map[string][]netip.Addr // a name that does not resolve has no address
	all      []netip.AddrPort
	allKnown bool
}

// proxies resolves the company's proxies for all endpoints, so that the programs know each address that a client gets.
type proxies struct {
	current map[string][]netip.AddrPort // by entry
	seen    map[netip.AddrPort]time.Time
	results chan proxyLookup // nil: no lookup runs
	due     time.Time
	last    proxyLookup
}

// checkProxies publishes the latest addresses, and starts the next lookup when it is due. It waits only for the first.
func (p *parent) checkProxies() error {
	s := &p.proxies
	if len(p.Proxy) == 0 {
		return nil
	}
	if s.results == nil && time.Now().After(s.due) {
		results := make(chan proxyLookup, 1)
		servers := p.servers()
		s.results = results
		p.helpers.Go(func() { results <- s.lookUp(p.Proxy, servers) })
	}
	if len(s.results) > 0 || s.last.byName == nil {
		found := <-s.results
		if !maps.EqualFunc(found.byName, s.last.byName, slices.Equal) {
			p.dismiss() // the next worker answers with them
		}
		s.last = found
		s.results = nil
		s.due = time.Now().Add(proxyTimeout)
		if found.allKnown {
			s.due = time.Now().Add(proxyInterval)
		}
	}
	if err := datapath.SetProxies(p.Pins, s.last.all, s.last.allKnown); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// lookUp keeps the earlier addresses of an entry that does not resolve. Only one runs at a time.
func (s *proxies) lookUp(entries []string, servers []netip.AddrPort) proxyLookup {
	if s.seen == nil {
		s.current = map[string][]netip.AddrPort{}
		s.seen = map[netip.AddrPort]time.Time{}
	}
	found := proxyLookup{byName: map[string][]netip.Addr{}, allKnown: true}
	for _, entry := range entries {
		if now, err := LookUpProxy(entry, servers); err == nil {
			s.current[entry] = now
		}
		found.allKnown = found.allKnown && len(s.current[entry]) > 0
		host, _, _ := net.SplitHostPort(entry) // the configuration has checked it
		found.byName[host] = nil
		for _, a := range s.current[entry] {
			found.byName[host] = append(found.byName[host], a.Addr())
			s.seen[a] = time.Now()
			if isLocal, _ := fib.IsLocal(new(netlink.Handle), a.Addr()); isLocal { // the next lookup asks again
				s.seen[netip.AddrPortFrom(datapath.OnThisHost, a.Port())] = time.Now()
			}
		}
	}
	maps.DeleteFunc(s.seen, func(_ netip.AddrPort, at time.Time) bool { return time.Since(at) > proxyMemory })
	found.all = slices.Collect(maps.Keys(s.seen))
	return found
}

// LookUpProxy returns the sorted addresses of an entry of the key proxy, from /etc/hosts or else from these servers.
// Without servers it asks those of the host.
func LookUpProxy(entry string, servers []netip.AddrPort) (all []netip.AddrPort, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), proxyTimeout)
	defer cancel()
	var tries atomic.Int64
	resolver := net.Resolver{Dial: func(ctx context.Context, network, server string) (net.Conn, error) {
		if len(servers) > 0 {
			server = servers[int(tries.Add(1)-1)%len(servers)].String()
		}
		return new(net.Dialer).DialContext(ctx, network, server)
	}}
	host, digits, _ := net.SplitHostPort(entry)
	port, _ := strconv.ParseUint(digits, 10, 16)
	addresses, err := resolver.LookupNetIP(ctx, "ip", host)
	for _, a := range addresses {
		all = append(all, netip.AddrPortFrom(a.Unmap(), uint16(port)))
	}
	all = slices.DeleteFunc(all, func(a netip.AddrPort) bool { return a.Addr().IsLoopback() })
	if err == nil && len(all) == 0 {
		return nil, fmt.Errorf("%s %w", host, config.ErrLoopbackProxy)
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return all, err
}
