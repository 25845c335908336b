package hostile

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
)

const (
	hoardersOfRound = 30 // so few that their cookies stay valid on a slow machine

	nearby        = 60_000 // bytes by which an ACK may be late
	longestRecord = 1 << 14
)

// hoarder is a story that takes SYN cookies first, and then opens a connection close to one of them.
type hoarder struct {
	*story
	partner *numbers // a cookie that lies just ahead of the kept one
}

// playHoarders lets a neighbour take some of the cookies. NAT gives both endpoints the same port.
func (l *lab) playHoarders(t *testing.T, first, count uint64) {
	g := l.boot(t, "tap", nil)
	neighbour := l.boot(t, "veth", nil)
	g.confine("deny")
	neighbour.confine("deny")
	found := findings{}
	for round := first; round < first+count; round += hoardersOfRound {
		var all []*hoarder
		netlab.Run(t, "conntrack", "-F") // stands for a pause in which NAT frees its ports
		for seed := round; seed < min(round+hoardersOfRound, first+count); seed++ {
			h := &hoarder{story: g.newStory(seed)}
			h.port = uint16(firstGuestPort + (seed+guestPorts/2)%guestPorts) // the seed's other story needs its own
			h.guest = pick(h.dice, g, neighbour)
			h.hoard()
			h.guest = g
			all = append(all, h)
		}
		netlab.Run(t, "conntrack", "-F")
		for _, h := range all {
			g.mustFail(h.story, h.play, found)
		}
	}
	g.mustBeServed()
	found.report(t, count)
}

func (n numbers) gap() uint32 { return n.ack - n.seq }

// sample returns the numbers of a handshake, and leaves it unfinished.
func (s *story) sample(seq uint32) numbers {
	s.knock(seq)
	s.send(s.segment(rst, s.now, nil), false)
	return s.start()
}

// revived returns the numbers of the old cookie, or others with its gap.
func (s *story) revived() numbers {
	cookie := s.starts[1]
	acked := pick(s.dice, cookie.ack, s.start().ack, s.now.ack)
	return numbers{acked - cookie.gap(), acked}
}

// hoard keeps one cookie. Linux 7.3 scatters its cookies, so two of a few hundred lie close together.
// Those of Linux 6.1 have the same gap for a minute, so one is as good as all.
func (h *hoarder) hoard() {
	h.keepResolved()
	h.meet(temper{cookies: true})
	seq := h.Uint32()
	kept := h.sample(seq)
	scattered := h.sample(seq+1).gap() != kept.gap() && h.sample(seq+2).gap() != h.starts[2].gap()
	const batch, most = 50, 1000
	for sent := 0; scattered && h.partner == nil && sent < most; sent += batch {
		for range batch {
			seq += 3
			h.post(h.segment(syn, numbers{seq: seq}, nil), false)
			h.post(h.segment(rst, numbers{seq: seq + 1}, nil), false)
		}
		h.listen()
		kept, h.partner = closePair(h.starts[1:])
	}
	taken := len(h.starts) - 1
	h.starts = []numbers{{}, kept}
	h.past = []numbers{kept}
	h.oldCookie = true
	h.lines = nil
	h.tell("the endpoint %s takes %d cookies, and keeps %v", h.workload.Endpoint.ContainerID, taken, kept)
}

// closePair returns a cookie, and if it can another one that lies just ahead of it.
func closePair(cookies []numbers) (behind numbers, ahead *numbers) {
	sorted := slices.SortedFunc(slices.Values(cookies), func(a, b numbers) int { return cmp.Compare(a.ack, b.ack) })
	for i, next := range sorted[1:] {
		if next.ack-sorted[i].ack < nearby {
			return sorted[i], &next
		}
	}
	return sorted[0], nil
}

func (h *hoarder) play() {
	h.meet(temper{cookies: h.partner != nil, retries: h.oneIn(4), resets: h.oneIn(2), echoes: h.oneIn(2)})
	if h.port%2 == 0 { // Go's server also takes this version of a record
		defer func(usual []byte) { h.evil = usual }(h.evil)
		h.evil = slices.Concat([]byte{22, 2, 0}, h.evil[3:])
	}
	h.approach()
	pick(h.dice, h.greet, h.greet, h.announceEarlyData)()
	for range 3 {
		if h.oneIn(4) {
			pick(h.dice, moves...)(h.story)
		}
		pick(h.dice, h.beForgotten, h.beForgotten, h.outwait)()
		h.now = h.revived()
		if h.partner != nil { // other numbers would only bring a RST
			h.now = h.starts[1]
		}
		pick(h.dice, h.insist, h.attempt)()
	}
}

// approach opens a connection whose numbers are close to those of the kept cookie.
func (h *hoarder) approach() {
	h.tell("connect close to the cookie")
	if h.partner != nil {
		h.knock(h.partner.seq - 1)
		return
	}
	// Without cookies the server's first number follows a clock (RFC 6528), so the guest can aim.
	const tick = 64 * time.Nanosecond
	cookie := h.starts[1]
	last := time.Now()
	h.knock(0)
	for range 8 {
		h.send(h.segment(rst, h.now, nil), false)
		expected := h.start().ack + uint32(time.Since(last)/tick)
		last = time.Now()
		h.knock(expected - cookie.gap() - longestRecord/2)
		if h.start().gap()-cookie.gap() < longestRecord {
			break
		}
	}
	h.starts = []numbers{{}, cookie, h.start()}
}

// announceEarlyData begins a record whose content no guard reads, at a server that does not reply.
func (s *story) announceEarlyData() {
	s.tell("send the allowed hello and the header of early data to a slow server")
	header := be.AppendUint16([]byte{23, 3, 3}, longestRecord)
	s.server.slow = true
	s.say(slices.Concat(s.good, header), false)
	s.server.slow = false
}
