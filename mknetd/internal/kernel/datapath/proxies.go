package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/spec/endpoint"
)

// proxyKey is struct proxy of bpf/policy.h.
type proxyKey struct {
	Address [16]byte
	Key     uint32
}

// OnThisHost stands for the host's other addresses among the proxies, see bpf/host_proxy.h.
var OnThisHost = netip.MustParseAddr("127.0.0.1")

// SetProxies tells the programs the addresses of the company's proxy. Others go only if all are known.
// dir is Config.Dir.
func SetProxies(dir string, proxies []netip.AddrPort, allKnown bool) error {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "http_proxies"), nil)
	if err != nil {
		return fmt.Errorf("map http_proxies: %w", err)
	}
	defer m.Close()
	for _, p := range proxies {
		err = errors.Join(err, m.Put(keyOfProxy(p), uint8(0)))
	}
	for _, p := range proxiesIn(m) {
		if allKnown && !slices.Contains(proxies, p) {
			err = errors.Join(err, m.Delete(keyOfProxy(p)))
		}
	}
	return err
}

func keyOfProxy(p netip.AddrPort) proxyKey {
	return proxyKey{p.Addr().As16(), unix.IPPROTO_TCP<<16 | uint32(p.Port())}
}

func proxiesIn(m *ebpf.Map) (all []netip.AddrPort) {
	var key proxyKey
	for entries := m.Iterate(); entries.Next(&key, new(uint8)); {
		all = append(all, netip.AddrPortFrom(netip.AddrFrom16(key.Address).Unmap(), uint16(key.Key)))
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return all
}

// ProxyWay is the way of an endpoint to a site through the company's proxy.
type ProxyWay struct {
	Proxy     netip.AddrPort // invalid if the endpoint's family has none
	IsChecked bool           // the relay judges the endpoint's requests; else all sites pass
	IsAllowed bool           // the policy allows the site
}

// ProxyFor asks the programs about a request for a site. owner is the endpoint's main address, and client the
// address from which it sends.
func (d *Datapath) ProxyFor(owner, client netip.Addr, site string, port uint16) (ProxyWay, error) {
	all := proxiesIn(d.objects.HttpProxies)
	at := slices.IndexFunc(all, func(p netip.AddrPort) bool {
		return p.Addr().Is6() == client.Is6() && p.Addr() != OnThisHost
	})
	if !d.cfg.HasProxy || at < 0 {
		return ProxyWay{}, nil
	}
	point, err := byAddress[bpf.ProgramPoint]{d.objects.PolicyPoints, "point"}.Read(owner)
	way := ProxyWay{Proxy: all[at], IsChecked: point != nil && point.Flags&uint32(bpf.ProgramPointFlagPOINT_PROXY) != 0}
	d.resolving.mu.Lock()
	names := d.resolving.maps
	d.resolving.mu.Unlock()
	programs := d.hellos.of(endpoint.FamilyOf(client)).Load()
	if err != nil || names == nil || programs == nil {
		return way, err
	}
	q := listed.Request{Client: netip.AddrPortFrom(client, 0), Server: all[at].Addr(), Name: site, Port: port, Quiet: true}
	const hookAt, stolen = 64 / 4, 4 // cb[CB_HOOK] in struct __sk_buff, and TC_ACT_STOLEN
	var context [hookAt + 1]uint32
	context[hookAt] = uint32(bpf.ProgramHelloHookRELAY_ASKS)
	verdict, err := programs.Check.Run(&ebpf.RunOptions{Data: q.Frame(names.Secret), Context: context})
	way.IsAllowed = verdict == stolen
	return way, err
}
