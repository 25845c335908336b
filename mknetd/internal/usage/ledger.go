package usage

import (
	"time"

	"mknet/internal/link/rxcount"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

type count = datapath.Count

// ledger has an endpoint's totals, and the counters that they came from. It is a value of a pinned map, and the next
// build reads it. So a new field must take spare bytes, and 0 must be valid for it.
type ledger struct {
	Sent, Received count
	Drops          uint64

	At      time.Duration // since boot, of the last sample; 0: none yet
	Offered count         // at the last sample
	Taken   count         // by all devices of the endpoint together
	// Unheard is set if a packet that no device has counted cannot have arrived.
	Unheard bool
	IsSum   bool // the ledger has only totals: those of all endpoints of a mode
	_       [6]byte

	Device      uint64 // its index
	DeviceCount count
	DeviceDrops uint64
	TakenDrops  uint64

	IngressDrops, EgressDrops, ShimDrops tally

	_ [32]byte // not spare: a pinned ledger may have other values than 0 here

	Joined datapath.Joined // at the last sample
	Hidden count           // see hiddenSegments

	_ [8]byte
}

// tally sums a counter that may begin again at 0.
type tally struct{ Last, Sum uint64 }

func (t *tally) follow(now uint64) {
	if now < t.Last {
		t.Last = 0
	}
	t.Sum += now - t.Last
	t.Last = now
}

// sample has all counters of an endpoint at one time.
type sample struct {
	at                        time.Duration // since boot
	metered                   datapath.Metered
	device                    links.Delivered
	ingressDrops, egressDrops uint64
	shim                      *api.Counters // nil: no shim has reported to this mknetd
	sentOn                    rxcount.Count // to a child
}

// advance adds a sample. No total goes down.
func (l *ledger) advance(ep endpoint.Endpoint, s sample) {
	before := *l
	if s.device.Index != 0 {
		l.followDevice(s.device)
	} else if !l.Unheard {
		l.Taken = l.Taken.Plus(l.sinceLastSample(ep, s))
	}
	l.Unheard = s.device.Index == 0 || ep.State == endpoint.Deleting && !ep.Mode.IsPod()
	l.Offered = s.metered.Offered
	l.Joined = s.metered.Joined
	l.At = s.at

	l.IngressDrops.follow(s.ingressDrops)
	l.EgressDrops.follow(s.egressDrops)
	if s.shim != nil {
		var all uint64
		for _, d := range s.shim.Drops {
			all += d.Packets
		}
		l.ShimDrops.follow(all)
	}
	l.Hidden = l.Hidden.Plus(hiddenSegments(&before, l))
	l.Sent = higher(l.Sent, s.metered.Sent)
	received := l.Taken.Plus(l.Hidden).Plus(s.metered.Direct)
	drops := s.metered.Drops + l.TakenDrops + l.IngressDrops.Sum + l.EgressDrops.Sum + l.ShimDrops.Sum
	if before.At == 0 { // after raiseTo, the part that the counters lack must not swallow new packets
		l.Taken = l.Taken.Plus(l.Received.Minus(received))
		l.TakenDrops += l.Drops - min(l.Drops, drops)
	}
	switch {
	case s.sentOn.ByShim, s.sentOn.ByReports:
		received = count{Packets: s.sentOn.Packets, Bytes: s.sentOn.Bytes}
	case ep.Mode.HasShim() && before.At != 0: // only the growth counts, because Taken has the drops of earlier shims
		received = l.Received.Plus(received.Minus(before.Taken.Plus(before.Hidden)))
	}
	l.Received = higher(l.Received, received)
	l.Drops = max(l.Drops, drops)
}

// raiseTo gives the ledger at least the totals of a saved copy.
func (l *ledger) raiseTo(saved api.Traffic) {
	before := l.traffic()
	l.Sent = higher(l.Sent, count{Packets: saved.SentPackets, Bytes: saved.SentBytes})
	l.Received = higher(l.Received, count{Packets: saved.ReceivedPackets, Bytes: saved.ReceivedBytes})
	l.Drops = max(l.Drops, saved.Drops)
	if l.traffic() != before {
		l.At = 0
	}
}

// queueDrops returns the number of offered packets that a queue has dropped.
func (l *ledger) queueDrops() uint64 { return l.IngressDrops.Sum + l.TakenDrops }

func (l *ledger) followDevice(d links.Delivered) {
	if l.Device != uint64(d.Index) {
		l.Device = uint64(d.Index)
		l.DeviceCount = count{}
		l.DeviceDrops = 0
	}
	grown := count{Packets: d.Packets, Bytes: d.Bytes}.Minus(l.DeviceCount)
	l.DeviceCount = l.DeviceCount.Plus(grown)
	l.Taken = l.Taken.Plus(grown)
	if d.Drops > l.DeviceDrops {
		l.TakenDrops += d.Drops - l.DeviceDrops
		l.DeviceDrops = d.Drops
	}
}

// sinceLastSample returns the packets that a lost device has delivered since the last sample. The kernel deletes
// the counters with the device, so these are the offered packets, as far as the limit lets them pass in that time.
func (l *ledger) sinceLastSample(ep endpoint.Endpoint, s sample) count {
	if ep.Mode.HasShim() && ep.Binding == nil {
		return count{}
	}
	offered := s.metered.Offered.Minus(l.Offered)
	if ep.Bandwidth == nil || ep.Bandwidth.IngressRate == 0 {
		return offered
	}
	elapsed := s.at - max(l.At, ep.CreatedSinceBoot)
	allowed := max(elapsed.Seconds(), 0) * float64(ep.Bandwidth.IngressRate) / 8
	if float64(offered.Bytes) <= allowed {
		return offered
	}
	share := allowed / float64(offered.Bytes)
	return count{Packets: uint64(share * float64(offered.Packets)), Bytes: uint64(allowed)}
}

// addGrowth adds the difference between two states of another ledger to a sum.
func (l *ledger) addGrowth(before, after ledger) {
	l.IsSum = true
	l.Sent = l.Sent.Plus(after.Sent.Minus(before.Sent))
	l.Received = l.Received.Plus(after.Received.Minus(before.Received))
	l.Drops += after.Drops - before.Drops
}

func (l *ledger) traffic() api.Traffic {
	return api.Traffic{
		SentPackets:     l.Sent.Packets,
		SentBytes:       l.Sent.Bytes,
		ReceivedPackets: l.Received.Packets,
		ReceivedBytes:   l.Received.Bytes,
		Drops:           l.Drops,
	}
}

func higher(a, b count) count {
	return count{Packets: max(a.Packets, b.Packets), Bytes: max(a.Bytes, b.Bytes)}
}
