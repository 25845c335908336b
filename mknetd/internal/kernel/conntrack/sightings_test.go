package conntrack

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"

	"mknet/tests/lab/netlab"
)

// trackingHost gives the private host an uplink, and the nft table t, which turns conntrack on.
func trackingHost(t *testing.T, f netlab.Family) (internet *netlab.Namespace) {
	netlab.Clean(t)
	internet = netlab.Uplink(t, 1500)
	netlab.Must(t, netlab.AddUplink6(internet))
	netlab.Run(t, "nft", `add table inet t
		add chain inet t early { type filter hook output priority raw; }
		add chain inet t out { type nat hook output priority 0; }
		add chain inet t post { type nat hook postrouting priority 0; }
		add rule inet t out ct state new`)
	t.Cleanup(func() {
		netlab.Run(t, "nft", "delete table inet t")
		netlab.Run(t, "conntrack", "-F")
	})
	netlab.MustPing(t, internet, f.Host)
	filtersIPv6() // it inserts an entry, once
	return internet
}

// openSightings returns nil on an older kernel, which must work too.
func openSightings(t *testing.T) *Sightings {
	s, err := OpenSightings()
	t.Cleanup(s.Close)
	if checkBuiltIn(btf.NewCache()) == nil && features.HaveProgramType(ebpf.Netfilter) == nil {
		netlab.Must(t, err)
		s.surveys.Wait()
	}
	return s
}

func sendUDP(t *testing.T, from, to netip.Addr) {
	c, err := net.DialUDP("udp", &net.UDPAddr{IP: from.AsSlice()}, &net.UDPAddr{IP: to.AsSlice(), Port: 9})
	netlab.Must(t, err)
	defer c.Close()
	_, err = c.Write(nil)
	netlab.Must(t, err)
}

func TestSightingsKeepNoKernelTypes(t *testing.T) {
	trackingHost(t, netlab.IPv4)
	heapBytes := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before := heapBytes()
	openSightings(t)
	if kept := heapBytes() - before; kept > 256<<10 {
		t.Errorf("open Sightings keep %d bytes on the heap", kept)
	}
}

func TestSightingsMissNoEntry(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		internet := trackingHost(t, f)
		send := func(from, to netip.Addr) { sendUDP(t, from, to) }
		host, order := netip.MustParseAddr(f.Host), rand.Perm(250)
		fresh := func() netip.Addr {
			a := netip.MustParseAddr(f.Pick("203.0.113.0", "2001:db8:7:8:9:a:b:0")).AsSlice()
			a[len(a)-1], order = byte(order[0]+1), order[1:]
			addr, _ := netip.AddrFromSlice(a)
			return addr
		}
		early := fresh()
		send(host, early)

		s := openSightings(t)
		spared := func(a netip.Addr) {
			t.Helper()
			if s != nil && !tracksElsewhere() && !s.lacks(a) {
				t.Errorf("%s has no entry, but its flush walks the table", a)
			}
		}
		flushed := func(a netip.Addr) {
			t.Helper()
			netlab.Flush(t)
			want(t, map[netip.Addr]int{a: 1})
			_, err := s.Flush(t.Context(), a)
			netlab.Must(t, err)
			want(t, map[netip.Addr]int{a: 0})
		}
		flushed(early)
		for _, begin := range []func(a netip.Addr){
			func(a netip.Addr) { send(host, a) },
			func(a netip.Addr) {
				service, ip := fresh(), f.Pick("ip", "ip6")
				netlab.Run(t, "nft", "add rule inet t out", ip, "daddr", service.String(), "dnat", ip, "to", a.String())
				send(host, service)
			},
			func(a netip.Addr) {
				netlab.ListenUDPIn(t, nil, f.Family, 9) // no reply, so only INPUT sees the flow
				internet.Run(t, "ip", "addr", "add", a.String(), "dev", "lo", "nodad")
				internet.Do(t, func() { send(a, host) })
			},
			func(a netip.Addr) { entry(t, tuple(host, 1, a, 2), tuple(a, 2, host, 1)) },
		} {
			a := fresh()
			spared(a)
			begin(a)
			flushed(a)
		}

		lasting := fresh()
		send(host, lasting)
		for range walksPerSurvey {
			_, err := s.Flush(t.Context(), early)
			netlab.Must(t, err)
		}
		if s != nil {
			s.surveys.Wait()
		}
		spared(early)
		flushed(lasting)
	})
}

func TestOtherTrackersAreFound(t *testing.T) {
	netlab.Clean(t)
	otherTrackers["printk"] = "vprintk" // each kernel has both
	defer delete(otherTrackers, "printk")
	if _, err := OpenSightings(); err == nil || !tracksElsewhere() {
		t.Errorf("built in: %v; loaded: %t", err, tracksElsewhere())
	}
}
