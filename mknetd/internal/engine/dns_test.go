package engine

import (
	"testing"

	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// BenchmarkIdleDNSRound is the work of each second on a full node whose DNS does not change.
func BenchmarkIdleDNSRound(b *testing.B) {
	st, _, err := records.Open(b.TempDir()+"/state", "boot")
	if err != nil {
		b.Fatal(err)
	}
	defer st.Close()
	e := &Engine{store: st, ctx: b.Context()}
	dns := e.readHostDNS().ipv4
	for range 4096 {
		gen := endpoint.NewGeneration()
		err := st.Import(endpoint.Endpoint{
			Generation: gen, Attachment: endpoint.Attachment{Network: "n", ContainerID: gen.String(), IfName: "eth0"},
			Mode: endpoint.Multikernel, State: endpoint.Ready, DNS: dns, BaseDNS: &endpoint.DNS{},
		})
		if err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		if err := e.updateDNS(e.readHostDNS()); err != nil {
			b.Fatal(err)
		}
	}
}
