package usage

import (
	"testing"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestOnlyASettledLedgerSkipsItsDevices(t *testing.T) {
	ep := endpoint.Endpoint{Mode: endpoint.Multikernel, State: endpoint.Ready}
	two, three := count{Packets: 2, Bytes: 200}, count{Packets: 3, Bytes: 300}
	known := datapath.Metered{Offered: two, Sent: two}
	dropped := &api.Counters{Drops: []api.Drops{{Reason: "mtu", Packets: 1}}}
	for name, tt := range map[string]struct {
		delivered uint64
		now       datapath.Metered
		shim      *api.Counters
		want      bool
	}{
		"idle":                  {2, known, nil, true},
		"a packet still waited": {1, known, nil, false},
		"an offered packet":     {2, datapath.Metered{Offered: three, Sent: two}, nil, false},
		"a sent packet":         {2, datapath.Metered{Offered: two, Sent: three}, nil, false},
		"a denied packet":       {2, datapath.Metered{Offered: two, Sent: two, Drops: 1}, nil, false},
		"a drop of the shim":    {2, known, dropped, false},
	} {
		var l ledger
		device := links.Delivered{Index: 7, Packets: tt.delivered, Bytes: 100 * tt.delivered}
		l.advance(ep, sample{at: 1, metered: known, device: device})
		if got := l.staysAt(ep, sample{metered: tt.now, shim: tt.shim}); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
