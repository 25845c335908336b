package datapath

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
)

// proxyKey is struct proxy of bpf/policy.h.
type proxyKey struct {
	Address [16]byte
	Key     uint32
}

// OnThisHost stands for the host's other addresses among the proxies, see bpf/host_proxy.h.
var OnThisHost = netip.MustParseAddr("127.0.0.1")

// Proxies is what the resolver knows about the key proxy.
type Proxies struct {
	Addresses []netip.AddrPort
	Known     []string // the entries that have all their addresses among these
	AllKnown  bool
	// Complete means that Addresses also has those of the last hour. A resolver that has just started lacks them.
	Complete bool
}

// SetProxies tells the programs the addresses of the company's proxy. Others stay until all entries are known, and
// with an unchanged key until p is complete. dir is Config.Dir.
func SetProxies(dir string, p Proxies) error {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "http_proxies"), nil)
	if err != nil {
		return fmt.Errorf("map http_proxies: %w", err)
	}
	defer m.Close()
	wanted := slices.Clone(p.Addresses)
	for _, entry := range p.Known {
		wanted = append(wanted, markerOf(entry))
	}
	for _, a := range wanted { // a marker must not come before its addresses
		if err := m.Put(keyOfProxy(a), uint8(0)); err != nil {
			return fmt.Errorf("map http_proxies: %w", err)
		}
	}
	others := slices.DeleteFunc(proxiesIn(m), func(a netip.AddrPort) bool { return slices.Contains(wanted, a) })
	keyChanged := slices.ContainsFunc(others, isMarker)
	if !p.AllKnown || (!p.Complete && !keyChanged) {
		return nil
	}
	for _, a := range others {
		err = errors.Join(err, m.Delete(keyOfProxy(a)))
	}
	return err
}

// markerOf returns the made-up address that stands for an entry of the key proxy, see proxy_markers in bpf/proxy.h.
func markerOf(entry string) netip.AddrPort {
	_, digits, _ := net.SplitHostPort(entry) // the configuration has checked it
	port, _ := strconv.ParseUint(digits, 10, 16)
	return netip.AddrPortFrom(learned.Alias(new(learned.Secret{}.Name(netip.Addr{}, entry))), uint16(port))
}

func isMarker(a netip.AddrPort) bool { return learned.IsMadeUp(a.Addr()) }

// proxyMarkers returns the value of proxy_markers.
func (c Config) proxyMarkers() (all [8]proxyKey) {
	for i, entry := range c.Proxy {
		all[i] = keyOfProxy(markerOf(entry))
	}
	return all
}

// ProxyTrouble says why the company's proxy is closed to confined endpoints.
func (d *Datapath) ProxyTrouble() error {
	for _, entry := range d.cfg.Proxy {
		if d.objects.HttpProxies.Lookup(keyOfProxy(markerOf(entry)), new(uint8)) != nil {
			return fmt.Errorf("mknetd names has not found the addresses of %s, so its port is closed too. "+
				"Check that this service runs with the same key, and that the name resolves", entry)
		}
	}
	if len(d.cfg.Proxy) == 0 || !d.hellos.relayWanted.Load() {
		return nil
	}
	entry, err := openRelayEntry(d.cfg.Dir)
	if err != nil {
		return err
	}
	defer entry.Close()
	if entry.read(relayLink) == 0 {
		return errors.New("the HTTP relay does not run. It is a part of mknetd names")
	}
	return nil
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

// ProxyFor returns the address at which an endpoint reaches the company's proxy, and whether the relay checks its
// requests. owner is the endpoint's main address, and client the one from which it sends. Without a proxy in that
// family, the address is invalid.
func (d *Datapath) ProxyFor(owner, client netip.Addr) (proxy netip.AddrPort, isChecked bool, _ error) {
	all := proxiesIn(d.objects.HttpProxies)
	at := slices.IndexFunc(all, func(p netip.AddrPort) bool {
		return p.Addr().Is6() == client.Is6() && p.Addr().IsGlobalUnicast() && !isMarker(p)
	})
	if len(d.cfg.Proxy) == 0 || at < 0 {
		return proxy, false, nil
	}
	point, err := byAddress[bpf.ProgramPoint]{d.objects.PolicyPoints, "point"}.Read(owner)
	return all[at], point != nil && point.Flags&uint32(bpf.ProgramPointFlagPOINT_PROXY) != 0, err
}

// AllowsTarget asks the programs about a request to the company's proxy, as the relay does.
func (d *Datapath) AllowsTarget(q listed.Request) (bool, error) {
	d.resolving.mu.Lock()
	names := d.resolving.maps
	d.resolving.mu.Unlock()
	programs := d.hellos.four.Load()
	if q.Is6() {
		programs = d.hellos.six.Load()
	}
	if names == nil || programs == nil {
		return false, nil
	}
	const hookAt, stolen = 64 / 4, 4 // cb[CB_HOOK] in struct __sk_buff, and TC_ACT_STOLEN
	var context [hookAt + 1]uint32
	context[hookAt] = uint32(bpf.ProgramHelloHookRELAY_ASKS)
	verdict, err := programs.Check.Run(&ebpf.RunOptions{Data: q.Frame(names.Secret), Context: context})
	return verdict == stolen, err
}
