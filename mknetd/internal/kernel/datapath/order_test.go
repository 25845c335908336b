package datapath

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestInterruptedChanges(t *testing.T) {
	suite.Quick(t)
	d := open(t, Config{Guard: &Guard{TransitPool: endpoint.DefaultPools.Transit}})
	t.Run("entry before programs", func(t *testing.T) { testEntryComesBeforePrograms(t, d) })
	t.Run("removal", func(t *testing.T) { testRemovalFindsTheRest(t, d) })
	t.Run("table", func(t *testing.T) { testFailedTableIsWrittenAgain(t, d) })
	t.Run("activation", func(t *testing.T) { testActivationInOrder(t, d) })
}

// withClosedMap runs a change that must fail, because one of its maps is closed.
func withClosedMap(t *testing.T, m **ebpf.Map, change func() error) {
	t.Helper()
	usable := *m
	closed, err := usable.Clone()
	netlab.Must(t, err)
	netlab.Must(t, closed.Close())
	*m = closed
	defer func() { *m = usable }()
	if change() == nil {
		t.Fatalf("the change succeeds without %s", usable)
	}
}

// Policy ignores a link without an entry, so the programs would pass all its packets.
func testEntryComesBeforePrograms(t *testing.T, d *Datapath) {
	ep := pod("10.9.0.10", 1500)
	addLink(t, ep)
	hasPrograms := func() bool {
		return netlab.Run(t, "sh", "-ec", "tc filter show dev $0 ingress; tc filter show dev $0 egress", ep.HostLink) != ""
	}
	withClosedMap(t, &d.objects.Endpoints, func() error { return d.Attach(ep, int(indexOf(t, d, ep.HostLink))) })
	withClosedMap(t, &d.objects.Endpoints, func() error { return d.Ensure(ep) })
	if hasPrograms() {
		t.Error("the link has programs, but no entry")
	}
	netlab.Must(t, d.Ensure(ep))
	if !hasPrograms() {
		t.Error("the next try has attached no program")
	}
	netlab.Must(t, d.Remove(ep))
}

func testRemovalFindsTheRest(t *testing.T, d *Datapath) {
	ep := pod("10.9.0.11", 1500)
	ep.IPv6.Address = netip.MustParseAddr("fd00:9::11")
	addLink(t, ep)
	o := &d.objects
	all := []**ebpf.Map{&o.Counts, &o.Attachments, &o.Endpoints, &o.Endpoints6}
	wantEmpty := func(after string, broken *ebpf.Map) {
		if _, err := d.Counters(ep.Address); !errors.Is(err, ErrNoEndpoint) {
			t.Fatalf("%s has failed at %s: the counters stay (%v)", after, broken, err)
		}
		for _, m := range all[1:] {
			if key, err := (*m).NextKeyBytes(nil); err != nil || key != nil {
				t.Fatalf("%s has failed at %s: %s keeps %x (%v)", after, broken, *m, key, err)
			}
		}
	}
	for _, m := range all {
		withClosedMap(t, m, func() error { return d.Ensure(ep) })
		netlab.Must(t, d.Remove(ep))
		wantEmpty("Ensure", *m)

		netlab.Must(t, d.Ensure(ep))
		withClosedMap(t, m, func() error { return d.Remove(ep) })
		orphans, err := d.Orphans(func(string) bool { return false }) // as a start without the record does
		netlab.Must(t, err)
		for _, orphan := range orphans {
			netlab.Must(t, orphan.Remove())
		}
		wantEmpty("Remove", *m)
	}
}

func testFailedTableIsWrittenAgain(t *testing.T, d *Datapath) {
	describe := func(prefix string) error {
		large := links.Network{Prefix: netip.MustParsePrefix(prefix), Link: 1, SearchTime: 3 * time.Second}
		return d.DescribeNetworks([]links.Network{large})
	}
	netlab.Must(t, describe("10.70.0.0/16")) // makes the maps
	for want, change := range map[string]func() error{
		"no-route":  func() error { return d.DescribeReach(links.Reach{MayLackIPv4: true}) },
		"10.71.0.0": func() error { return describe("10.71.0.0/16") },
	} {
		restore := netlab.Exhaust(t, 0)
		err := change()
		restore()
		if err == nil || strings.Contains(netlab.Run(t, "nft", "list", "ruleset"), want) {
			t.Fatalf("%s is written without descriptors (%v)", want, err)
		}
		netlab.Must(t, change())
		netlab.Contains(t, netlab.Run(t, "nft", "list", "ruleset"), want)
	}
}

// The host stack changes before the links. The build mark is missing meanwhile, so that no successor trusts the maps.
func testActivationInOrder(t *testing.T, d *Datapath) {
	onLinks := func() (id ebpf.ProgramID) {
		netlab.Must(t, d.objects.FamilyPrograms.Lookup(judgePlace, &id))
		return id
	}
	wantMarks := func(want int) {
		t.Helper()
		if got, err := filepath.Glob(d.cfg.Dir + "/" + buildMark + "*"); err != nil || len(got) != want {
			t.Errorf("got the build marks %q (%v), want %d", got, err, want)
		}
	}
	old := onLinks()
	next, err := Open(d.cfg)
	netlab.Must(t, err)
	defer next.Close()
	withClosedMap(t, &next.objects.HostPrograms, func() error { return next.Activate(nil) })
	wantMarks(0)
	if onLinks() != old {
		t.Error("the links have new programs before the host stack")
	}
	netlab.Must(t, next.Activate(nil))
	wantMarks(1)
	if onLinks() == old {
		t.Error("the links keep their programs after the second try")
	}
}

func TestFlowStaysUntilBothDirectionsAreInTheOverflow(t *testing.T) {
	suite.Quick(t)
	needBPF(t)
	var flow bpf.ProgramCt
	newMap := func(entries uint32) *ebpf.Map {
		m, err := ebpf.NewMap(&ebpf.MapSpec{
			Type:       ebpf.Hash,
			KeySize:    uint32(binary.Size(bpf.ProgramCtKey{})),
			ValueSize:  uint32(binary.Size(flow)),
			MaxEntries: entries,
		})
		netlab.Must(t, err)
		t.Cleanup(func() { m.Close() })
		return m
	}
	flows := &flowTable{family: endpoint.IPv4, conntrack: newMap(2), overflow: newMap(1)}
	out := flowKey{bpf.ProgramFlowId{Sport: 1, Dport: 2, Hook: uint8(policy.Egress)}, flows}
	back := flowKey{bpf.ProgramFlowId{Sport: 2, Dport: 1, Hook: uint8(policy.Ingress)}, flows}
	netlab.Must(t, errors.Join(flows.conntrack.Put(out.raw(), &flow), flows.conntrack.Put(back.raw(), &flow)))
	if moveToOverflow(out) == nil {
		t.Fatal("both directions fit into one entry")
	}
	netlab.Must(t, errors.Join(flows.conntrack.Lookup(out.raw(), &flow), flows.conntrack.Lookup(back.raw(), &flow)))
}
