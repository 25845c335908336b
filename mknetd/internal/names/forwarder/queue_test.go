package forwarder

import (
	"net/netip"
	"testing"
)

func datagramOf(client byte) datagram {
	return datagram{message: make([]byte, 80), from: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, client}), 1)}
}

func TestFloodsDelayOthersByOneTurn(t *testing.T) {
	const floods = 3
	q := newQueue()
	added := 0
	for client := range byte(floods) {
		for q.add(datagramOf(client)) {
			added++
		}
	}
	if added < floods*15000 || q.waitingBytes > nodeWaitingBytes {
		t.Fatalf("%d queries with %d bytes wait", added, q.waitingBytes)
	}
	quiet := datagramOf(floods)
	if !q.add(quiet) {
		t.Fatal("the quiet client has no room")
	}
	q.close()
	for turn := range added + 1 {
		d, ok := q.take()
		if !ok || (d.from == quiet.from) != (turn == floods) {
			t.Fatalf("turn %d went to %s", turn, d.from)
		}
		q.done(d.from.Addr())
	}
	if _, ok := q.take(); ok || len(q.clients) > 0 {
		t.Errorf("the queue still has %d clients", len(q.clients))
	}
}
