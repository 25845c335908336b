package engine

import (
	"strings"
	"testing"
	"time"

	"mknet/internal/resolvconf"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// importChildren fills a store with the records of a full host.
func importChildren(t testing.TB, st *records.Store, dns endpoint.DNS) {
	for slot := range uint32(4096) {
		gen := endpoint.NewGeneration()
		netlab.Must(t, st.Import(endpoint.Endpoint{
			Generation: gen,
			Attachment: endpoint.Attachment{Network: "n", ContainerID: gen.String(), IfName: "eth0"},
			Mode:       endpoint.Multikernel,
			State:      endpoint.Ready,
			DNS:        dns,
			BaseDNS:    &endpoint.DNS{},
			Address:    endpoint.DefaultPools.At(slot).Child,
		}))
	}
}

func TestFullNodeFollowsTheHostInOneRound(t *testing.T) {
	suite.Slow(t)
	e := kernelEngine(t, func(string, string) {})
	importChildren(t, e.store, endpoint.DNS{})
	for _, server := range []string{"192.0.2.53", "192.0.2.54"} {
		want := endpoint.DNS{Nameservers: []string{server}}
		began := time.Now()
		netlab.Must(t, (dnsFollower{e}).updateDNS(hostDNS{ipv4: want}))
		t.Logf("the change to %s took %s", server, time.Since(began))
		left := e.store.Select(func(ep *endpoint.Endpoint) bool { return !resolvconf.Equal(ep.DNS, want) })
		if len(left) > 0 {
			t.Errorf("%d children lack %s", len(left), server)
		}
	}
	rules := netlab.Run(t, "iptables-save")
	if strings.Contains(rules, "192.0.2.53") || !strings.Contains(rules, "192.0.2.54") {
		t.Errorf("the rules must open only the second server:\n%s", rules)
	}
}

// BenchmarkIdleDNSRound is the work of each second on a full host whose DNS does not change.
func BenchmarkIdleDNSRound(b *testing.B) {
	st, _, err := records.Open(b.TempDir()+"/state", "boot")
	if err != nil {
		b.Fatal(err)
	}
	defer st.Close()
	e := &Engine{store: st, ctx: b.Context()}
	importChildren(b, st, (dnsFollower{e}).readHostDNS().ipv4)
	for b.Loop() {
		if err := (dnsFollower{e}).updateDNS((dnsFollower{e}).readHostDNS()); err != nil {
			b.Fatal(err)
		}
	}
}
