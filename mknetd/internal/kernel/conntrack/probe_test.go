package conntrack

import (
	"fmt"
	"maps"
	"net/netip"
	"testing"

	"github.com/ti-mo/conntrack"

	"mknet/tests/lab/netlab"
)

var (
	child6   = netip.MustParseAddr("fd00:30::2")
	sibling6 = netip.MustParseAddr("fd00:30::6")
	server6  = netip.MustParseAddr("2001:db8::1")
	primary6 = netip.MustParseAddr("2001:db8::10")
)

// The private host shows what a flush by filter really does on this kernel. The probe must have said so.
func TestProbeKnowsTheFilterOfIPv6(t *testing.T) {
	netlab.Clean(t)
	for port, a := range []netip.Addr{child6, sibling6} {
		entry(t, tuple(a, 1, server6, 53), tuple(server6, 53, primary6, uint16(port)))
	}
	works, err := probeFilter6()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Count(); err != nil || len(got) != 2 {
		t.Fatalf("after the probe: %v, %v", got, err)
	}
	refused := flushByFilter(child6, []at{opened})
	got, err := Count()
	right := maps.Equal(got, map[netip.Addr]int{sibling6: 1})
	if t.Logf("the filter works: %v", works); err != nil || refused == nil && works != right {
		t.Errorf("the probe says %v, and a flush leaves %v, %v", works, got, err)
	}
	if err := Flush(t.Context(), child6, sibling6); err != nil {
		t.Error(err)
	}
}

func TestFlushSparesOtherAddressesOfIPv6(t *testing.T) {
	netlab.Clean(t)
	entry(t, tuple(child6, 1, server6, 53), tuple(server6, 53, primary6, 1))
	entry(t, tuple(server6, 2, primary6, 80), tuple(child6, 8080, server6, 2))
	entry(t, tuple(primary6, 3, child6, 80), tuple(child6, 80, primary6, 3))
	entry(t, tuple(child6, 4, server6, 53), tuple(server6, 53, child6, 4))
	entry(t, tuple(sibling6, 5, server6, 53), tuple(server6, 53, sibling6, 5))
	if err := FlushUntranslated(t.Context(), child6); err != nil {
		t.Fatal(err)
	}
	want(t, map[netip.Addr]int{child6: 2, sibling6: 1})
	for i, a := range []netip.Addr{child6, sibling6} {
		if err := Flush(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		want(t, map[netip.Addr]int{child6: 0, sibling6: 1 - i})
	}
}

// BenchmarkFlush measures what each ADD and DEL pays on a host with flows of both families.
func BenchmarkFlush(b *testing.B) {
	c, err := conntrack.Dial(nil)
	check := func(b *testing.B, err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	check(b, err)
	defer c.Close()
	defer func() { check(b, c.Flush()) }()
	port := uint16(0)
	for _, each := range []uint16{50, 50_000} {
		for ; port < each; port++ {
			check(b, c.Create(conntrack.Flow{TupleOrig: tuple(sibling, port, server, 53), TupleReply: tuple(server, 53, primary, port), Timeout: 600}))
			check(b, c.Create(conntrack.Flow{TupleOrig: tuple(sibling6, port, server6, 53), TupleReply: tuple(server6, 53, primary6, port), Timeout: 600}))
		}
		for name, flush := range map[string]func() error{
			"IPv4":         func() error { return Flush(b.Context(), child) },
			"IPv6":         func() error { return Flush(b.Context(), child6) },
			"IPv6 by dump": func() error { return flushByDump(b.Context(), child6, []at{opened}, []at{answers}) },
		} {
			b.Run(fmt.Sprintf("%d entries/%s", 2*int(each), name), func(b *testing.B) {
				for b.Loop() {
					check(b, flush())
				}
			})
		}
	}
}
