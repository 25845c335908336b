package nft

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// made makes the table until the test ends.
func made(t *testing.T, table Table) Table {
	t.Helper()
	c, err := table.Make()
	must(t, err)
	must(t, c.Close())
	t.Cleanup(func() { _, _ = table.Remove() })
	return table
}

func sample() Table {
	return Table{Name: "sample", Set: []netip.Addr{netip.MustParseAddr("127.0.0.3"), netip.MustParseAddr("127.0.0.2")}, Chains: []Chain{
		{Name: "out", Hook: Output, Rules: [][]Expression{{&expr.Counter{}}, append(InSet(Destination), Drop)}},
		{Name: "aside", Regular: true, Rules: [][]Expression{{Drop}}},
	}}
}

// passes reports whether the host's rules let a datagram out.
func passes(t *testing.T, to string) bool {
	t.Helper()
	c, err := net.DialTimeout("udp4", to, time.Second)
	must(t, err)
	defer c.Close()
	_, err = c.Write([]byte("?"))
	return err == nil
}

func TestExpressionsMatch(t *testing.T) {
	netlab.Uplink(t, 1500)
	const local, far = "127.0.0.2:53", netlab.InternetAddr + ":54"
	for _, tt := range []struct {
		name  string
		match []Expression // matches local, and not far
	}{
		{"ToLocal", ToLocal},
		{"InSet", InSet(Destination)},
		{"InPrefix", InPrefix(Destination, netip.MustParsePrefix("127.1.2.3/8"))},
		{"Not", Not(InPrefix(Destination, netip.MustParsePrefix("198.51.100.0/24")))},
		{"Header", slices.Concat(Protocol(unix.IPPROTO_UDP), Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, 2, []byte{0, 53}))},
		{"marks", slices.Concat(ToLocal, SetMark(0x1f0), ChangeMark(0xf0, 0x20), AddMark(3), ClearMark(1), MarkHas(0xf0, 0x20), Mark(0x122))},
	} {
		table := sample()
		table.Chains[0].Rules = [][]Expression{slices.Concat(tt.match, []Expression{Drop})}
		made(t, table)
		if passes(t, local) || !passes(t, far) {
			t.Errorf("%s: to %s passes %t, want false; to %s %t, want true", tt.name, local, passes(t, local), far, passes(t, far))
		}
	}
}

func TestImprintShowsEachChange(t *testing.T) {
	suite.Root(t)
	for change, want := range map[string]string{
		"list table ip sample":                             "",
		"reset counters":                                   "",
		"add table ip other; delete table ip other":        "",
		"flush set ip sample addresses":                    "set addresses",
		"add element ip sample addresses { 127.0.0.9 }":    "set addresses",
		"replace rule ip sample out handle $last accept":   "chain out",
		"delete rule ip sample out handle $last":           "chain out",
		"insert rule ip sample aside accept":               "chain aside",
		"add chain ip sample out { policy drop; }":         "chain out",
		"add chain ip sample x; add rule ip sample x drop": "chain x",
		"add table ip sample { flags dormant; }":           "flags",
		"delete table ip sample":                           "chain aside,chain out,flags,set addresses",
	} {
		t.Run(change, func(t *testing.T) {
			table := made(t, sample())
			before, whole, err := table.Imprint()
			if !whole || err != nil {
				t.Fatalf("a new table is whole: %t, %v", whole, err)
			}
			passes(t, "127.0.0.1:9") // moves the counter
			handles, err := Handles(nlio.Netfilter, endpoint.IPv4, table.Name, "out")
			must(t, err)
			netlab.Run(t, "nft", strings.ReplaceAll(change, "$last", fmt.Sprint(handles[1])))
			after, _, err := table.Imprint()
			if got := strings.Join(after.Changed(before), ","); got != want || err != nil {
				t.Errorf("changed: %q, %v; want %q", got, err, want)
			}
			made(t, table)
			if passes(t, "127.0.0.2:9") || !passes(t, "127.0.0.9:9") {
				t.Errorf("Make has not undone it:\n%s", netlab.Run(t, "nft", "list", "ruleset"))
			}
		})
	}
}

// A long dump comes in parts. If a rule goes between two of them, the kernel skips another one.
func TestDumpsMissNoRuleDuringChanges(t *testing.T) {
	suite.Root(t)
	const steady, passing = 600, 20
	table := sample()
	table.Chains[1].Rules = slices.Repeat([][]Expression{append(Mark(1), Drop)}, passing+steady)
	made(t, table)
	all, err := Handles(nlio.Netfilter, endpoint.IPv4, table.Name, "aside")
	must(t, err)
	var done atomic.Bool
	var changes sync.WaitGroup
	defer changes.Wait()
	changes.Go(func() {
		defer done.Store(true)
		for _, h := range all[:passing] {
			if err := DeleteRules(endpoint.IPv4, table.Name, "aside", []uint64{h}); err != nil {
				t.Error(err)
			}
		}
	})
	for last := false; !last; {
		last = done.Load()
		handles, err := Handles(nlio.Netfilter, endpoint.IPv4, table.Name, "aside")
		rules, failed := Rules(endpoint.IPv4, table.Name, "aside")
		if last && (err != nil || failed != nil) { // before, an error is an honest answer
			t.Fatal(err, failed)
		}
		var ofRules []uint64
		for _, r := range rules {
			ofRules = append(ofRules, r.Handle)
		}
		for name, got := range map[string][]uint64{"Handles": handles, "Rules": ofRules} {
			if got != nil && !slices.Equal(got[max(len(got)-steady, 0):], all[passing:]) {
				t.Fatalf("%s has missed a rule", name)
			}
		}
	}
}

func TestOwnedTableGoesWithItsSocket(t *testing.T) {
	suite.Root(t)
	table := sample()
	table.Flags = Owned
	c, err := table.Make()
	must(t, err)
	if passes(t, "127.0.0.2:9") {
		t.Error("the table drops nothing")
	}
	must(t, c.Close())
	if found, err := table.Remove(); found || err != nil {
		t.Errorf("the table is still there: %t, %v", found, err)
	}
}

func TestOutlines(t *testing.T) {
	suite.Root(t)
	table := made(t, sample())
	netlab.Run(t, "nft", "flush chain ip sample out; add rule ip sample out tcp dport 9 reject; add rule ip sample out counter jump aside")
	got, err := Outlines(nlio.Netfilter, endpoint.IPv4, table.Name, "out")
	if err != nil || len(got) != 2 || got[0].Target != "REJECT" || !got[0].Conditional || got[1].Target != "aside" || got[1].Conditional {
		t.Errorf("got %+v, %v", got, err)
	}
	if got, err := Outlines(nlio.Netfilter, endpoint.IPv4, table.Name, "missing"); got != nil || err != nil {
		t.Errorf("a missing chain has %+v, %v", got, err)
	}
}
