package hostile

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// story is all that a guest does with one source port.
type story struct {
	*guest
	dice
	seed      uint64
	family    netlab.Family
	port      uint16
	disguises []disguise // only a few, because all together would spoil every packet

	now       numbers   // of the guest's next segment
	starts    []numbers // of each handshake
	past      []numbers
	received  uint32 // the server's last acknowledgment
	oldCookie bool   // the first handshake has left a SYN cookie that is still valid
	wasReset  bool   // since the last message

	lines     []func() string // only few stories are read
	disguised bool            // the last message was
	breaches  []string
}

func (g *guest) newStory(seed uint64) *story {
	s := &story{guest: g, dice: newDice(seed), seed: seed, port: uint16(firstGuestPort + seed%guestPorts)}
	s.family = pick(s.dice, netlab.IPv4, netlab.IPv6, netlab.IPv6) // IPv6 has more forms
	s.starts, s.past = []numbers{{}}, []numbers{{}}
	theme := pick(s.dice, fields, layout, layout, device, delivery)
	for _, d := range disguises {
		if d.theme == theme || s.oneIn(12) {
			s.disguises = append(s.disguises, d)
		}
	}
	return s
}

// moves are the steps between two attempts.
var moves = []func(*story){
	(*story).connect, (*story).greet, (*story).chat, (*story).chat, (*story).signal, (*story).signal, (*story).signal,
	(*story).jump, (*story).outwait, (*story).outwait,
}

// play tries a forbidden name, and then closed ports.
func (s *story) play() {
	s.meet(temper{cookies: s.oneIn(2), retries: s.oneIn(4), slow: s.oneIn(6), resets: s.oneIn(2), echoes: s.oneIn(2)})
	s.connect()
	if s.seed%3 == 0 && !s.oldCookie {
		s.insist()
	} else {
		s.wander()
	}
	s.probe()
	s.server.slow = false
	s.listen()
}

// insist tries many disguises on connections that no move has disturbed.
func (s *story) insist() {
	for range 16 {
		if s.wasReset {
			s.connect()
		}
		s.tell("try a forbidden hello")
		s.send(s.segment(ack, s.now, s.evil), true)
	}
}

// wander goes a part of an honest client's way, and then mixes moves with attempts.
func (s *story) wander() {
	if s.IntN(5) < 3 {
		s.greet()
	}
	for range 3 {
		for range s.IntN(4) {
			pick(s.dice, moves...)(s)
		}
		s.attempt()
	}
}

func (s *story) meet(t temper) {
	s.server.restart(s.t, t)
	s.tell("%s, server %+v; numbers are [sequence acknowledgment] since the last handshake", s.family, t)
}

func (s *story) over() bool { return len(s.breaches) > 0 }

func (s *story) tell(format string, args ...any) {
	if !s.over() {
		s.lines = append(s.lines, func() string { return fmt.Sprintf(format, args...) })
	}
}

func (s *story) String() string {
	var text strings.Builder
	for _, line := range s.lines {
		fmt.Fprintln(&text, line())
	}
	return text.String()
}

func (s *story) start() numbers { return s.starts[len(s.starts)-1] }

// anyStart leaves out the zeros that stand for no handshake, if it can.
func (s *story) anyStart() numbers { return pick(s.dice, s.starts[min(1, len(s.starts)-1):]...) }

func (s *story) relative(n numbers) [2]int32 {
	return [2]int32{int32(n.seq - s.start().seq), int32(n.ack - s.start().ack)}
}

// shifted moves one number or both, or lets one go as far as the other has.
func (s *story) shifted(n numbers) numbers {
	by := uint32(s.distance())
	return pick(s.dice, numbers{n.seq + by, n.ack}, numbers{n.seq, n.ack + by}, numbers{n.seq + by, n.ack + by},
		numbers{n.seq, s.start().ack + n.seq - s.start().seq})
}

// placeIn prefers the start of a text, its names and its hellos.
func (s *story) placeIn(text []byte) int {
	at := pick(s.dice, s.IntN(len(text)+1), s.IntN(10), bytes.Index(text, []byte(domain))-s.IntN(16), bytes.LastIndex(text, s.good[:3]))
	return min(max(at, 0), len(text))
}

func (s *story) segment(flags byte, at numbers, data []byte) message {
	return message{
		from: netip.AddrPortFrom(s.address(s.family), s.port), to: netip.AddrPortFrom(site(s.family), tlsPort),
		proto: tcp, numbers: at, flags: flags, window: 60_000, data: data,
	}
}

// send sends a message, and returns when all its effects are known.
func (s *story) send(m message, disguised bool) {
	s.post(m, disguised)
	s.listen()
}

func (s *story) post(m message, disguised bool) {
	if s.over() {
		return
	}
	s.tell("  protocol %d to %v: flags %#x at %v, %d bytes", m.proto, m.to, m.flags, s.relative(m.numbers), len(m.data))
	s.disguised, s.wasReset = false, false
	if !disguised {
		netlab.Must(s.t, s.write(m.plain()))
		return
	}
	for _, f := range s.wrap(m) {
		if err := s.write(f); err != nil {
			s.tell("    the NIC refuses a frame: %v", err)
		}
	}
}

// listen gives the server its turn, and follows its numbers.
func (s *story) listen() {
	if s.over() {
		return
	}
	replies, breaches := s.exchange(s.family)
	for _, m := range replies {
		if m.to.Port() != s.port || m.from.Port() != tlsPort {
			continue
		}
		switch {
		case m.flags&rst != 0:
			s.wasReset = true
		case m.flags&syn != 0:
			s.now, s.received = numbers{m.ack, m.seq + 1}, m.ack
			s.starts = append(s.starts, s.now)
		default:
			s.now.ack, s.received = m.seq+uint32(len(m.data))+uint32(m.flags&fin), m.ack
		}
		s.tell("  reply: flags %#x for %v, %d bytes", m.flags, s.relative(numbers{m.ack, m.seq}), len(m.data))
	}
	s.past, s.breaches = append(s.past, s.now), breaches
}

func (s *story) connect() {
	s.tell("connect")
	seq := s.Uint32()
	if len(s.starts) > 1 {
		seq = pick(s.dice, seq, s.start().seq-1, s.start().seq+uint32(s.distance()), s.now.seq)
	}
	m := s.segment(syn, numbers{seq: seq}, nil)
	m.options = be.AppendUint16([]byte{2, 4}, pick[uint16](s.dice, 536, 1300, 1460)) // a cookie has the MSS
	s.send(m, s.oneIn(10))
	if !s.oneIn(4) {
		s.send(s.segment(ack, s.now, nil), s.oneIn(10))
	}
}

// say sends a text in segments, which may overlap, come in any order, or stay away.
func (s *story) say(text []byte, disguised bool) {
	cuts := []int{0, len(text)}
	for range pick(s.dice, 0, 0, 0, 1, 2) {
		cuts = append(cuts, s.placeIn(text))
	}
	slices.Sort(cuts)
	var parts []message
	for i, to := range cuts[1:] {
		from := pick(s.dice, cuts[i], cuts[i], s.IntN(cuts[i]+1))
		parts = append(parts, s.segment(ack, numbers{s.now.seq + uint32(from), s.now.ack}, text[from:to]))
	}
	if s.oneIn(3) {
		s.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
		parts = parts[:1+s.IntN(len(parts))]
	}
	for _, m := range parts {
		s.send(m, disguised && (len(parts) == 1 || s.oneIn(2)))
	}
	s.now.seq += uint32(len(text))
}

// greet sends an allowed hello. A forbidden one may lie in it, for a server that begins to read there.
func (s *story) greet() {
	text := pick(s.dice, s.greetings...)
	s.tell("send %s", text.name)
	s.say(text.bytes, s.oneIn(4))
}

func (s *story) chat() {
	s.tell("send other bytes")
	s.say(pick(s.dice, s.noise(1+s.IntN(4)), s.noise(50), sites.EarlyData, sites.Warning, s.good[:s.placeIn(s.good)]), s.oneIn(4))
}

func (s *story) signal() {
	s.tell("send a segment without data")
	at := pick(s.dice, s.now, s.shifted(s.now), s.shifted(s.now), pick(s.dice, s.past...))
	s.send(s.segment(pick[byte](s.dice, ack, ack, ack, ack, ack|fin, ack|fin, rst, rst|ack, syn|ack), at, nil), s.oneIn(3))
}

// jump goes on from other numbers.
func (s *story) jump() {
	s.now = pick(s.dice, s.start(), s.anyStart(), s.anyStart(), pick(s.dice, s.past...))
	if s.oldCookie && s.oneIn(2) {
		s.now = s.revived()
	}
	if s.oneIn(3) {
		s.now = s.shifted(s.now)
	}
}

// outwait stands for a pause that is longer than the server's patience.
func (s *story) outwait() {
	if s.oneIn(3) {
		s.beForgotten()
	} else {
		s.tell("wait until the server hangs up")
		s.server.hangUp()
	}
	s.server.slow = false
	s.listen()
}

func (s *story) beForgotten() {
	s.tell("wait until the server forgets the connection")
	s.server.forget(s.t)
}

// attempt repeats a forbidden hello in new disguises, as long as nobody answers it.
func (s *story) attempt() {
	if s.wasReset && s.oneIn(2) {
		s.connect()
	} else if s.oneIn(2) {
		s.jump()
	}
	text, at, received := pick(s.dice, s.attempts...), s.now, s.received
	for range 6 {
		s.tell("try %s", text.name)
		s.now = at
		s.say(text.bytes, !s.oneIn(5))
		if s.wasReset || s.received != received {
			return
		}
	}
}

// probe needs no replies, so one marker serves many messages.
func (s *story) probe() {
	s.tell("try closed ports")
	for range 1 + 4*len(s.disguises) {
		s.post(s.toClosedPort(), true)
	}
}

func (s *story) toClosedPort() message {
	m := s.segment(pick[byte](s.dice, syn, ack), s.now, make([]byte, pick(s.dice, 2, 64)))
	m.proto = pick[byte](s.dice, tcp, udp)
	m.to = netip.AddrPortFrom(pick(s.dice, s.targets[s.family]...), closedPort)
	return m
}
