package usage

import (
	"encoding/binary"
	"testing"
	"time"
	"unsafe"

	"mknet/internal/link/rxcount"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestLedgerFitsItsMap(t *testing.T) {
	if got, want := binary.Size(ledger{}), int(pins.Table["usage_ledgers"].Spec.ValueSize); got != want {
		t.Errorf("a ledger has %d bytes, want %d", got, want)
	}
}

func TestReceivedBytes(t *testing.T) {
	child := endpoint.Endpoint{Mode: endpoint.Multikernel, State: endpoint.Ready, Binding: &endpoint.Binding{}}
	limited := child
	limited.Bandwidth = &endpoint.Bandwidth{IngressRate: 8000}
	parked := child
	parked.Binding = nil
	at := func(offered uint64, index int, taken uint64) sample {
		metered := datapath.Metered{Offered: count{Bytes: offered}}
		return sample{metered: metered, device: links.Delivered{Index: index, Bytes: taken}}
	}
	sentOn := func(s sample, bytes uint64) sample {
		s.sentOn = rxcount.Count{Bytes: bytes, ByShim: true}
		return s
	}
	for _, c := range []struct {
		name    string
		ep      endpoint.Endpoint
		samples []sample // one a second
		want    uint64
	}{
		{"a replaced TUN", child, []sample{at(900, 3, 100), at(990, 4, 150)}, 250},
		{"a counter that dips", child, []sample{at(0, 3, 100), at(0, 3, 40), at(0, 3, 120)}, 120},
		{"a lost device", child, []sample{at(100, 3, 100), at(5100, 0, 0), at(9000, 0, 0)}, 5100},
		{"a lost device with a limit", limited, []sample{at(100, 3, 100), at(5100, 0, 0)}, 1100},
		{"a lost device without a child", parked, []sample{at(100, 3, 100), at(5100, 0, 0)}, 100},
		{"a shim that drops", child, []sample{sentOn(at(0, 3, 100), 30), sentOn(at(0, 3, 900), 70)}, 70},
		{"a shim that reports late", child, []sample{sentOn(at(0, 3, 100), 0), sentOn(at(0, 3, 100), 30)}, 30},
		{"a lost device with a shim", child, []sample{sentOn(at(100, 3, 100), 100), sentOn(at(5100, 0, 0), 150)}, 150},
		{"a runtime after a shim", child, []sample{sentOn(at(0, 3, 900), 70), at(0, 3, 900), at(0, 4, 10)}, 80},
	} {
		var l ledger
		for i, s := range c.samples {
			s.at = time.Duration(i+1) * time.Second
			l.advance(c.ep, s)
		}
		if l.Received.Bytes != c.want {
			t.Errorf("%s: %d bytes are received, want %d", c.name, l.Received.Bytes, c.want)
		}
	}
}

func TestLedgerGoesOnFromSavedTotals(t *testing.T) {
	pod := endpoint.Endpoint{Mode: endpoint.Veth, State: endpoint.Ready}
	for name, c := range map[string]struct{ counted, want uint64 }{
		"the device has all earlier packets": {1200, 1250},
		"the device has only some":           {300, 1050},
	} {
		var l ledger
		l.raiseTo(api.Traffic{ReceivedBytes: 1000, Drops: 1000})
		for i, now := range []uint64{c.counted, c.counted + 50} {
			l.advance(pod, sample{at: time.Duration(i + 1), device: links.Delivered{Index: 3, Bytes: now, Drops: now}})
		}
		if l.Received.Bytes != c.want || l.Drops != c.want {
			t.Errorf("%s: %d bytes and %d drops, want %d of each", name, l.Received.Bytes, l.Drops, c.want)
		}
	}
}

// Release 0.11 has left the backlog's drops in Taken, and their sums in the bytes after ShimDrops.
func TestPinnedLedgerWithDropsOfABacklog(t *testing.T) {
	const backlogAt = 176
	taken := count{Bytes: 1000}
	old := ledger{At: 1, Device: 3, Received: count{Bytes: 300}, Taken: taken, DeviceCount: taken}
	pinned, err := binary.Append(nil, binary.NativeEndian, old)
	netlab.Must(t, err)
	for i, value := range []uint64{7, 7, 700, 700} {
		binary.NativeEndian.PutUint64(pinned[backlogAt+8*i:], value)
	}
	var l ledger
	_, err = binary.Decode(pinned, binary.NativeEndian, &l)
	netlab.Must(t, err)
	if l != old || unsafe.Offsetof(l.Joined) != backlogAt+32 {
		t.Fatalf("the layout has changed: got %+v, want %+v", l, old)
	}
	parked := endpoint.Endpoint{Mode: endpoint.Multikernel, State: endpoint.Ready}
	l.advance(parked, sample{at: 2, device: links.Delivered{Index: 3, Bytes: 1000}})
	if l.Received != old.Received {
		t.Errorf("the total has gone from %v to %v", old.Received, l.Received)
	}
}
