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
	// proxyInterval is short, because a wide rule opens a new address of the proxy until the programs know it.
	proxyInterval = time.Second
	// answerInterval spares the worker a restart at each lookup, if a server rotates its answers.
	answerInterval = 10 * time.Second
	proxyTimeout   = 3 * time.Second
	// proxyMemory keeps the tunnels to an address that a DNS server names only now and then.
	proxyMemory = time.Hour

	hostsFile = "/etc/hosts"
)

// proxyLookup is the result of a lookup of the key proxy.
type proxyLookup struct {
	byName    map[string][]netip.Addr // a name that does not resolve has no address
	canonical map[string]string       // by name
	datapath.Proxies
}

// proxies resolves the company's proxies for all endpoints, so that the programs know each address that a client gets.
type proxies struct {
	current   map[string][]netip.AddrPort // by entry
	canonical map[string]string           // by name; "" is unknown
	seen      map[netip.AddrPort]time.Time
	results   chan proxyLookup // nil: no lookup runs
	due       time.Time
	last      proxyLookup
	began     time.Time // of the first lookup

	// What the worker has:
	answers   proxyLookup
	changed   time.Time
	hostsTime time.Time // of /etc/hosts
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
		wasKnown := s.last.AllKnown
		s.last = <-s.results
		s.results = nil
		s.due = time.Now().Add(proxyInterval)
		isDue := !wasKnown || time.Since(s.changed) > answerInterval
		if isDue && !maps.EqualFunc(s.last.byName, s.answers.byName, slices.Equal) {
			s.answers = s.last
			s.changed = time.Now()
			p.dismiss() // the next worker answers with them
		}
	}
	if hosts, err := os.Stat(hostsFile); err == nil && !hosts.ModTime().Equal(s.hostsTime) {
		s.hostsTime = hosts.ModTime()
		p.dismiss()
	}
	if err := datapath.SetProxies(p.Pins, s.last.Proxies); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// lookUp keeps the earlier addresses of an entry that does not resolve. Only one runs at a time.
func (s *proxies) lookUp(entries []string, servers []netip.AddrPort) proxyLookup {
	if s.seen == nil {
		s.current = map[string][]netip.AddrPort{}
		s.seen = map[netip.AddrPort]time.Time{}
		s.canonical = map[string]string{}
		s.began = time.Now()
	}
	found := proxyLookup{byName: map[string][]netip.Addr{}}
	for _, entry := range entries {
		host, _, _ := net.SplitHostPort(entry) // the configuration has checked it
		if now, err := LookUpProxy(entry, servers); err == nil {
			isName := net.ParseIP(host) == nil
			if isName && (s.canonical[host] == "" || !slices.Equal(now, s.current[entry])) {
				s.canonical[host] = canonicalName(host, servers)
			}
			s.current[entry] = now
		}
		if len(s.current[entry]) > 0 {
			found.Known = append(found.Known, entry)
		}
		found.byName[host] = nil
		for _, a := range s.current[entry] {
			found.byName[host] = append(found.byName[host], a.Addr())
			s.seen[a] = time.Now()
			if isLocal, _ := fib.IsLocal(new(netlink.Handle), a.Addr()); isLocal { // the next lookup asks again
				s.seen[netip.AddrPortFrom(datapath.OnThisHost, a.Port())] = time.Now()
			}
		}
		if canonical := s.canonical[host]; canonical != "" { // a cache asks for that name alone
			found.byName[canonical] = found.byName[host]
		}
	}
	found.canonical = maps.Clone(s.canonical)
	maps.DeleteFunc(s.seen, func(_ netip.AddrPort, at time.Time) bool { return time.Since(at) > proxyMemory })
	found.Addresses = slices.Collect(maps.Keys(s.seen))
	found.AllKnown = len(found.Known) == len(entries)
	found.Complete = time.Since(s.began) > proxyMemory
	return found
}

// LookUpProxy returns the sorted addresses of an entry of the key proxy, from /etc/hosts or else from these servers.
// Without servers it asks those of the host.
func LookUpProxy(entry string, servers []netip.AddrPort) (all []netip.AddrPort, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), proxyTimeout)
	defer cancel()
	host, digits, _ := net.SplitHostPort(entry)
	port, _ := strconv.ParseUint(digits, 10, 16)
	addresses, err := resolverOf(servers).LookupNetIP(ctx, "ip", host)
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

func resolverOf(servers []netip.AddrPort) *net.Resolver {
	var tries atomic.Int64
	return &net.Resolver{Dial: func(ctx context.Context, network, server string) (net.Conn, error) {
		if len(servers) > 0 {
			server = servers[int(tries.Add(1)-1)%len(servers)].String()
		}
		return new(net.Dialer).DialContext(ctx, network, server)
	}}
}
