package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// lostNamespace has no path any more. It keeps its veth while a DHCP socket or a process holds it.
type lostNamespace struct {
	*links.Host
	socket, held bool
	goneAt       time.Time
}

func (n *lostNamespace) Remove(endpoint.Generation) bool {
	if !n.socket {
		return false
	}
	n.socket = false
	n.goneAt = time.Now().Add(time.Second)
	return true
}

func (n *lostNamespace) LinkGone(endpoint.Endpoint) bool {
	return !n.socket && !n.held && time.Now().After(n.goneAt)
}

func TestLivenessOfALostNamespace(t *testing.T) {
	_, carrier := sleeper(t)
	for _, c := range []lostNamespace{{}, {socket: true}, {held: true}, {socket: true, held: true}} {
		synctest.Test(t, func(t *testing.T) {
			st := emptyStore(t)
			ep := attached(carrier)
			ep.Namespace = endpoint.Namespace{BootID: "earlier", Cookie: 1, Inode: 1}
			ep = addRecord(t, st, ep)
			ns := new(c)
			l := &liveness{store: st, queue: emptyQueue(t, st, 0), dhcp: ns, links: ns}
			if gone := l.namespaceGone(t.Context(), ep); gone == c.held {
				t.Errorf("socket %t, held %t: gone is %t", c.socket, c.held, gone)
			}
			if c.socket {
				wantQueued(t, l.queue.(*Queue), time.Second, ep.Generation)
			}
			if got := l.activeCarrier(t.Context(), ep); (got != nil) != c.held {
				t.Errorf("socket %t, held %t: the carrier is %v", c.socket, c.held, got)
			}
			wantQueued(t, l.queue.(*Queue), time.Minute)
		})
	}
}
