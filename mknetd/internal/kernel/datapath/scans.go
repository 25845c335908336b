package datapath

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cilium/ebpf"

	"mknet/internal/linux/procsys"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/mknetd/internal/kernel/datapath/table"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

const (
	// usualNeighbours is the kernel's default for gc_thresh3.
	usualNeighbours = 1024
	// LargestNeighbourTable gives the largest share. More would push the machines that exist out of the map scan_targets.
	LargestNeighbourTable = 16384
	// fewestScanPlaces keeps a network usable if the kernel searches for a long time.
	fewestScanPlaces = 16
	// usualSearchTime is what a charge covers.
	usualSearchTime = 3 * time.Second
)

// NeighbourTable returns the sysctl for the size of a family's table of neighbours, and its value.
// The value is 0 outside the kernel's first network namespace.
func NeighbourTable(f endpoint.Family) (sysctl string, size int) {
	sysctl = "net." + strings.ToLower(f.String()) + ".neigh.default.gc_thresh3"
	size, _ = procsys.ReadInt(strings.ReplaceAll(sysctl, ".", "/"))
	return sysctl, size
}

// largeNetworks returns the networks of one family that need bpf/scans.h, and the places for their
// silent addresses. The smallest networks need no limit while they fit into half of the table.
// Silent addresses get half of the rest, or less if their entries outlive their charges.
func largeNetworks(networks []links.Network, tableSize int) (large []links.Network, places int) {
	large = slices.SortedStableFunc(slices.Values(networks), func(a, b links.Network) int { return b.Prefix.Bits() - a.Prefix.Bits() })
	free := tableSize
	for ; len(large) > 0; large = large[1:] {
		p := large[0].Prefix
		size := 1 << min(p.Addr().BitLen()-p.Bits(), 40)
		if free-size < tableSize/2 {
			break
		}
		free -= size
	}
	longest := usualSearchTime
	for _, n := range large {
		longest = max(longest, n.SearchTime)
	}
	places = int(time.Duration(min(free, LargestNeighbourTable)/2) * usualSearchTime / longest)
	// Of equally wide networks the lowest addresses stay, as links.Host.Watch expects.
	slices.SortStableFunc(large, func(a, b links.Network) int {
		return cmp.Or(b.Prefix.Bits()-a.Prefix.Bits(), b.Prefix.Compare(a.Prefix))
	})
	return large[max(len(large)-table.MostScanRules, 0):], max(places, fewestScanPlaces)
}

// limitedNetworks returns the networks in which scans are limited.
func (d *Datapath) limitedNetworks() []links.Network {
	return *cmp.Or(d.limited.Load(), new([]links.Network))
}

// DescribeNetworks tells the data path which networks the host reaches without a router. Call it
// before Activate, and after the host's routes have changed.
func (d *Datapath) DescribeNetworks(networks []links.Network) error {
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	var limited []links.Network
	for key, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		_, size := NeighbourTable(f)
		large, places := largeNetworks(table.NetworksOf(networks, f), cmp.Or(size, usualNeighbours))
		if err := d.objects.ScanPlaces.Put(uint32(key), uint32(places)); err != nil {
			return fmt.Errorf("map scan_places: %w", err)
		}
		limited = append(limited, large...)
	}
	before := d.limitedNetworks()
	if slices.EqualFunc(before, limited, links.Network.Equal) {
		return nil
	}
	// The lists differ, so this one or the last one has a network.
	if err := d.pins.Need(pins.LargeNetworks); err != nil {
		return err
	}
	d.limited.Store(&limited)
	err := d.readNeighbours()
	for _, f := range d.families() {
		if err == nil && d.resolving.active && !slices.EqualFunc(table.NetworksOf(before, f), table.NetworksOf(limited, f), links.Network.Equal) {
			err = d.makeTableOf(f)
		}
	}
	if err != nil {
		d.limited.Store(&before) // so that the next call tries again
	}
	return err
}

// ScansDropped returns when each endpoint last had more silent neighbours in a family than its share,
// by its IPv4 address. dir is Config.Dir.
func ScansDropped(dir string, f endpoint.Family) (map[netip.Addr]time.Time, error) {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "scan_shares"), &ebpf.LoadPinOptions{ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("map scan_shares: %w", err)
	}
	defer m.Close()
	now, err := monotonic()
	dropped := map[netip.Addr]time.Time{}
	var key bpf.ProgramScanner
	var share bpf.ProgramScanShare
	all := m.Iterate()
	for all.Next(&key, &share) {
		if (key.Ipv6 != 0) == (f == endpoint.IPv6) && share.LastDrop != 0 {
			dropped[bpf.AddrOf(key.Endpoint)] = time.Now().Add(time.Duration(share.LastDrop - now))
		}
	}
	return dropped, errors.Join(err, all.Err())
}
