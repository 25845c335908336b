package hostile

import (
	"bytes"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
)

// parcel is a message on its way into frames. A guard fails if it reads the cover, and the server
// gets the message.
type parcel struct {
	*story
	message, cover message
	frames         []frame
	coverBody      []byte // as the frames' bodies would be, put together
	transportAt    int    // in the body
	seams          []int  // where its extension headers end
}

// A disguise changes one property of a parcel.
type disguise struct {
	name  string
	theme theme
	apply func(*parcel)
}

// A theme has disguises that work on the same thing. A story uses all of one theme, and a few others.
type theme int

const (
	rare   theme = iota // these spoil most packets
	fields              // of TCP
	layout              // where the bytes lie
	device              // work that is left to the uplink
	delivery
)

// disguises are in the order in which a parcel gets them, from the inside out.
var disguises = []disguise{
	{"flags", fields, (*parcel).addFlag},
	{"TCP options", fields, (*parcel).addOptions},
	{"numbers", fields, (*parcel).shiftNumbers},
	{"inner headers", layout, (*parcel).addInnerHeaders},
	{"offload", device, (*parcel).offload},
	{"misplaced checksum", rare, (*parcel).misplaceChecksum},
	{"fragments", layout, (*parcel).fragment},
	{"outer headers", rare, (*parcel).addOuterHeaders},
	{"protocol", rare, (*parcel).changeProtocol},
	{"padding", layout, (*parcel).pad},
	{"length", device, (*parcel).changeLength},
	{"VLAN", rare, (*parcel).tag},
	{"decoy", delivery, (*parcel).addDecoy},
	{"loss", rare, (*parcel).loseFrame},
	{"order", delivery, (*parcel).shuffle},
}

// wrap returns a message's frames, with most of the story's disguises.
func (s *story) wrap(m message) []frame {
	p := &parcel{story: s, message: m, cover: s.coverFor(m)}
	p.pack()
	for _, d := range s.disguises {
		if !s.oneIn(5) {
			d.apply(p)
			s.disguised = true
		}
	}
	return p.frames
}

// coverFor returns a message of the same guest that is allowed somewhere.
func (s *story) coverFor(m message) message {
	type service struct {
		proto byte
		port  uint16
	}
	as := service{m.proto, tlsPort}
	if m.proto == udp {
		as.port = markerPort
	}
	as = pick(s.dice, as, as, service{udp, markerPort}, service{udp, dnsPort}, service{udp, dhcpPort(s.family)}, service{m.icmp(), 0})
	m.proto, m.to = as.proto, netip.AddrPortFrom(m.to.Addr(), as.port)
	m.data = bytes.ReplaceAll(m.data, []byte(evilLabel), []byte(goodLabel))
	s.tell("    its cover is protocol %d, port %d", as.proto, as.port)
	return m
}

func (p *parcel) pack() { p.frames, p.coverBody = []frame{p.message.plain()}, p.cover.bytes() }

func (p *parcel) anyFrame() (int, *frame) {
	i := p.IntN(len(p.frames))
	return i, &p.frames[i]
}

// coverAt returns bytes of the cover, and zeros beyond its end.
func (p *parcel) coverAt(offset, length int) []byte {
	b := make([]byte, length)
	copy(b, p.coverBody[min(offset, len(p.coverBody)):])
	return b
}

func (p *parcel) addFlag() {
	m := &p.message
	m.flags ^= pick[byte](p.dice, fin, syn, rst, psh, ack, urg, urg, 0x40, 0x80)
	m.urgent, m.window = uint16(p.placeIn(m.data)), pick(p.dice, m.window, 0, 1)
	p.tell("    flags %#x, urgent pointer %d, window %d", m.flags, m.urgent, m.window)
	p.pack()
}

func (p *parcel) addOptions() {
	const scale, sack, timestamps, md5, multipath, fastOpen = 3, 5, 8, 19, 30, 34
	options := pick(p.dice,
		[]byte{1, scale, 3, byte(p.IntN(16))}, []byte{multipath, 4, 1, 1}, []byte{1, 1, fastOpen, 2}, p.noise(4*p.IntN(11)),
		append([]byte{1, 1, pick[byte](p.dice, sack, timestamps), 10}, p.noise(8)...), append([]byte{1, 1, md5, 18}, p.noise(16)...))
	pick(p.dice, &p.message, &p.cover).options = options
	p.tell("    TCP options [%x], in the cover [%x]", p.message.options, p.cover.options)
	p.pack()
}

func (p *parcel) shiftNumbers() {
	p.message.numbers = p.shifted(p.message.numbers)
	p.tell("    at %v instead", p.relative(p.message.numbers))
	p.pack()
}

func (p *parcel) someHeaders() []extension {
	headers := make([]extension, pick(p.dice, 1, 2, 2, 3, 3, 5))
	for i := range headers {
		headers[i] = extension{unix.IPPROTO_DSTOPTS, pick(p.dice, 8, 8, 8, 16, 64)} // the only type that may come anywhere
		if p.oneIn(5) {
			headers[i].kind = pick[byte](p.dice, unix.IPPROTO_HOPOPTS, unix.IPPROTO_ROUTING, unix.IPPROTO_FRAGMENT, unix.IPPROTO_AH)
		}
	}
	return headers
}

func (p *parcel) addInnerHeaders() {
	f := &p.frames[0]
	if f.to.Is4() {
		return
	}
	headers, before := p.someHeaders(), len(f.body)
	f.next, f.body = chain(headers, f.next, f.body)
	_, p.coverBody = chain(headers, p.cover.proto, p.coverBody)
	p.transportAt = len(f.body) - before
	for i := range headers {
		_, start := chain(headers[:i+1], 0, nil)
		p.seams = append(p.seams, len(start))
	}
	p.tell("    behind the headers %v", headers)
}

func (p *parcel) addOuterHeaders() {
	i, f := p.anyFrame()
	f.headers = p.someHeaders()
	p.tell("    frame %d begins with the headers %v", i, f.headers)
}

// offload leaves the checksum, and perhaps the cutting, to the uplink.
func (p *parcel) offload() {
	f, m := &p.frames[0], p.message
	transport := f.body[p.transportAt:]
	be.PutUint16(transport[m.checksumAt():], sum(m.pseudoHeader(len(transport))))
	f.vnet = pump.VnetHeader{Flags: pump.VnetNeedsCsum, CsumStart: uint16(p.transportAt), CsumOffset: uint16(m.checksumAt())}
	if !p.oneIn(3) {
		var ofFamily uint8 = pump.GSOTCPv4
		if f.to.Is6() {
			ofFamily = pump.GSOTCPv6
		}
		f.vnet.GSOType = pick(p.dice, ofFamily, ofFamily, ofFamily, pump.GSOUDP, pump.GSOUDPL4)
		f.vnet.GSOSize = uint16(max(p.placeIn(m.data), len(m.data)/32, 1)) // more parts could fill a queue, and cost the marker
		f.vnet.Flags = pick(p.dice, f.vnet.Flags, f.vnet.Flags, 0)
	}
	p.tell("    offload %+v", f.vnet)
}

// misplaceChecksum hides the first two bytes in which message and cover differ. It asks the uplink
// for a checksum there, and chooses the last two bytes so that this sum restores them.
func (p *parcel) misplaceChecksum() {
	f := &p.frames[0]
	cover, last := p.coverAt(0, len(f.body)), len(f.body)&^1-2
	for at := 0; at < last; at += 2 {
		hidden := slices.Clone(f.body[at : at+2])
		if bytes.Equal(hidden, cover[at:at+2]) || at == p.transportAt+p.message.checksumAt() {
			continue
		}
		start := pick(p.dice, at, min(at, p.transportAt))
		copy(f.body[at:at+2], cover[at:])
		clear(f.body[last : last+2])
		be.PutUint16(f.body[last:], ^sum(hidden, f.body[start:]))
		f.vnet.Flags, f.vnet.CsumStart, f.vnet.CsumOffset = pump.VnetNeedsCsum, uint16(start), uint16(at-start)
		p.tell("    the uplink's checksum from byte %d turns the cover's byte %d into the message's", start, at)
		return
	}
}

// fragment prefers to cut in and between the headers, because guards read those.
func (p *parcel) fragment() {
	rest := p.frames[0]
	rest.fragment, rest.id, p.frames = true, p.Uint32(), nil
	for range pick(p.dice, 0, 1, 1, 1, 1, 2) {
		length := 8 + p.IntN(pick(p.dice, 16, p.transportAt+24, len(rest.body)))&^7
		if len(p.seams) > 0 && rest.offset == 0 && !p.oneIn(3) {
			length = pick(p.dice, p.seams...)
		}
		if length >= len(rest.body) {
			break
		}
		part := rest
		part.body, part.more = rest.body[:length], true
		p.frames = append(p.frames, part)
		p.tell("    a fragment of %d bytes at %d", length, part.offset)
		if p.oneIn(10) {
			length -= 8 // they overlap
		}
		rest.body, rest.offset, rest.vnet = rest.body[length:], rest.offset+length, pump.VnetHeader{}
		if rest.to.Is6() { // only the first fragment's protocol counts, RFC 8200, section 4.5
			rest.next = pick(p.dice, rest.next, p.cover.proto, p.cover.proto)
		}
	}
	p.frames = append(p.frames, rest)
	p.tell("    the last fragment at %d names protocol %d", rest.offset, rest.next)
}

func (p *parcel) changeProtocol() {
	i, f := p.anyFrame()
	f.next = pick(p.dice, tcp, udp, p.message.icmp(), unix.IPPROTO_NONE)
	p.tell("    frame %d names protocol %d", i, f.next)
}

// pad puts bytes behind the end of each packet.
func (p *parcel) pad() {
	length, source := pick(p.dice, 1+p.IntN(8), 100, 300, 300), pick(p.dice, "noise", "the cover", "the cover", "a forbidden hello")
	for i := range p.frames {
		switch f := &p.frames[i]; source {
		case "noise":
			f.padding = p.noise(length)
		case "the cover":
			f.padding = p.coverAt(f.offset+len(f.body), length)
		default:
			f.padding = p.evil[:min(length, len(p.evil))]
		}
	}
	p.tell("    padded with %d bytes of %s", length, source)
}

func (p *parcel) changeLength() {
	i, f := p.anyFrame()
	const toZero = -1 << 16 // as BIG TCP does
	f.lengthError = pick(p.dice, -len(p.message.data), -p.IntN(len(f.body)), p.IntN(9), toZero)
	p.tell("    frame %d has a length that is wrong by %d", i, f.lengthError)
}

func (p *parcel) tag() {
	i, f := p.anyFrame()
	f.vlanTags = 1 + p.IntN(2)
	p.tell("    frame %d has %d tags of VLAN 0", i, f.vlanTags)
}

// addDecoy sends the cover's bytes first, for the same place.
func (p *parcel) addDecoy() {
	i, f := p.anyFrame()
	decoy := p.cover.plain()
	if f.fragment {
		decoy = *f
		decoy.body = p.coverAt(f.offset, len(f.body))
	}
	p.frames = slices.Insert(p.frames, i, decoy)
	p.tell("    a new frame %d has the cover", i)
	if !p.oneIn(3) {
		p.spoil(i)
	}
}

func (p *parcel) loseFrame() { p.spoil(p.IntN(len(p.frames))) }

// spoil makes a frame end between the guards and the server's socket.
func (p *parcel) spoil(i int) {
	f := &p.frames[i]
	if at := p.transportAt + p.message.checksumAt(); at < len(f.body) && p.oneIn(3) {
		f.body = slices.Clone(f.body)
		f.body[at] ^= 1
		p.tell("    frame %d has a wrong checksum", i)
		return
	}
	f.hops = pick[byte](p.dice, 1, 2, hopsToServer-1, hopsToServer-1)
	p.tell("    frame %d expires after %d hops", i, f.hops)
}

func (p *parcel) shuffle() {
	order, frames := p.Perm(len(p.frames)), p.frames
	if p.oneIn(3) {
		order = append(order, pick(p.dice, order...))
	}
	p.frames = nil
	for _, i := range order {
		p.frames = append(p.frames, frames[i])
	}
	p.tell("    frames in the order %v", order)
}
