package datapath

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cilium/ebpf"
	"github.com/google/nftables/expr"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

const (
	scansChain = "neighbours"

	// usualNeighbours is the kernel's default for gc_thresh3. Only its first namespace shows the value.
	usualNeighbours = 1024
	// mostScanPlaces leaves room in the map scan_targets for addresses that have answered.
	mostScanPlaces = 8192
)

// NeighboursSysctl returns the name of the sysctl for the size of a family's table of neighbours.
func NeighboursSysctl(f endpoint.Family) string {
	return "net." + strings.ToLower(f.String()) + ".neigh.default.gc_thresh3"
}

func neighbourTableSize(f endpoint.Family) int {
	text, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(NeighboursSysctl(f), ".", "/"))
	size, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return cmp.Or(size, usualNeighbours)
}

// largeNetworks returns the networks of one family that need bpf/scans.h, and the places for their
// silent addresses. The smallest networks need no limit while they fit into half of the table.
// Silent addresses get half of the rest, because an entry can outlive its charge.
func largeNetworks(networks []netip.Prefix, tableSize int) (large []netip.Prefix, places int) {
	large = slices.SortedFunc(slices.Values(networks), func(a, b netip.Prefix) int { return cmp.Or(b.Bits()-a.Bits(), a.Compare(b)) })
	free := tableSize
	for ; len(large) > 0; large = large[1:] {
		size := 1 << min(large[0].Addr().BitLen()-large[0].Bits(), 40)
		if free-size < tableSize/2 {
			break
		}
		free -= size
	}
	return large, min(free/2, mostScanPlaces)
}

// DescribeNetworks tells the programs which networks the host reaches without a router. Call it
// before Activate, and after the host's routes have changed.
func (d *Datapath) DescribeNetworks(networks []netip.Prefix) error {
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	wanted, limited := map[bpf.ProgramNetwork]uint32{}, map[endpoint.Family]bool{}
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		own := slices.DeleteFunc(slices.Clone(networks), func(p netip.Prefix) bool { return endpoint.FamilyOf(p.Addr()) != f })
		large, places := largeNetworks(own, neighbourTableSize(f))
		for _, p := range large {
			wanted[networkKey(p)], limited[f] = uint32(places), true
		}
	}
	if err := replaceAll(d.objects.ScanNetworks, wanted); err != nil {
		return fmt.Errorf("map scan_networks: %w", err)
	}
	before := d.limitsScans
	if d.limitsScans = limited; !d.resolving.active {
		return nil
	}
	for _, f := range d.families() {
		if before[f] != limited[f] {
			if err := d.makeTableOf(f); err != nil {
				d.limitsScans = before // so that the next call writes the table
				return err
			}
		}
	}
	return nil
}

func networkKey(p netip.Prefix) bpf.ProgramNetwork {
	const familyBits, addressBits = 32, 128
	key := bpf.ProgramNetwork{Bits: uint32(familyBits + addressBits - p.Addr().BitLen() + p.Bits()), Address: bpf.WholeAddress(p.Addr())}
	if p.Addr().Is6() {
		key.Ipv6 = 1
	}
	return key
}

// withScans adds the chain of bpf/scans.h, if the host is on a large network. It comes after all
// filters, so that a denied packet costs no place.
func (d *Datapath) withScans(t nft.Table) nft.Table {
	if !d.limitsScans[t.Family] {
		return t
	}
	const assured = 1 << 2 // IPS_ASSURED: both ends have sent
	p, toEndpoint := d.programsOf(t.Family), toGroup(endpoint.AnyGroup, endpoint.AnyGroupMask)
	t.Chains = append(t.Chains, nft.Chain{Name: scansChain, Hook: nft.Forward, Priority: afterSecurity + 1, Rules: []rule{
		join(nft.Bits(&expr.Ct{Key: expr.CtKeySTATUS, Register: nft.Register}, assured, assured), accept),
		join(toEndpoint, judgedBy(p.NoteAnswer)[:1]),
		join(unestablished, fromWith(0), nft.Not(toEndpoint), judgedBy(p.BeyondScanShare)[:1], refuse),
	}})
	return t
}

// ScansDropped returns the endpoints that have lately sent to more silent neighbours in a family
// than their share, by their IPv4 addresses. dir is Config.Dir.
func ScansDropped(dir string, f endpoint.Family, within time.Duration) (list []netip.Addr, err error) {
	m, err := ebpf.LoadPinnedMap(filepath.Join(MapsDir(dir), "scan_shares"), &ebpf.LoadPinOptions{ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("map scan_shares: %w", err)
	}
	defer m.Close()
	now, err := monotonic()
	var key bpf.ProgramScanner
	var share bpf.ProgramScanShare
	all := m.Iterate()
	for all.Next(&key, &share) {
		if (key.Ipv6 != 0) == (f == endpoint.IPv6) && share.LastDrop != 0 && time.Duration(now-share.LastDrop) < within {
			list = append(list, bpf.AddrOf(key.Endpoint))
		}
	}
	return list, errors.Join(err, all.Err())
}
