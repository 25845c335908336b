package pump

import (
	"encoding/binary"

	"golang.org/x/sys/unix"

	"mknet/internal/link/inetsum"
	wire "mknet/spec/pump"
)

// Offsets in a packet from the TUN, which begins with a virtio-net header.
const (
	atIP = wire.VnetHeaderBytes

	// IPv4 without options, RFC 791.
	atLength4    = atIP + 2
	atID4        = atIP + 4
	atFragment4  = atIP + 6
	atProtocol4  = atIP + 9
	atSum4       = atIP + 10
	atAddresses4 = atIP + 12
	atTransport4 = atIP + 20

	// IPv6 without extension headers, RFC 8200.
	atLength6    = atIP + 4
	atProtocol6  = atIP + 6
	atAddresses6 = atIP + 8
	atTransport6 = atIP + 40
)

// Offsets in the headers of UDP (RFC 768) and TCP (RFC 9293). Both begin with the ports.
const (
	portsBytes = 4

	udpLength = 4
	udpSum    = 6
	udpBytes  = 8

	tcpSeq    = 4
	tcpAck    = 8
	tcpOffset = 12
	tcpFlags  = 13
	tcpWindow = 14
	tcpSum    = 16
	tcpUrgent = 18
	tcpBytes  = 20 // without options
)

const (
	dontFragment = 0x4000

	flagFIN = 0x01
	flagSYN = 0x02
	flagRST = 0x04
	flagPSH = 0x08
	flagACK = 0x10
	flagECE = 0x40
	// lastFlags are those that a kernel gives only to the last segment when it cuts a packet.
	lastFlags = flagFIN | flagPSH
)

// segments is a packet from the TUN that may be joined to others: one or more TCP segments or UDP datagrams.
type segments struct {
	bytes                  []byte
	protocol               byte
	transportAt, payloadAt int
	sizeBytes              int  // of the payload of each segment; the last one may be shorter
	unfinished             bool // the checksum covers only the pseudo-header so far
}

// countSegments returns into how many segments a kernel cuts a packet from the TUN, and the headers of each.
func countSegments(p []byte) (count, headerBytes int) {
	h := wire.ParseVnet(p)
	transport := p[min(atIP+int(h.CsumStart), len(p)):]
	headerBytes = udpBytes
	if h.GSOType != wire.GSOUDPL4 && len(transport) > tcpOffset {
		headerBytes = 4 * int(transport[tcpOffset]>>4)
	}
	if h.GSOType == wire.GSONone || h.GSOSize == 0 || len(transport) <= headerBytes {
		return 1, 0
	}
	return (len(transport)-headerBytes-1)/int(h.GSOSize) + 1, int(h.CsumStart) + headerBytes
}

// parseSegments returns false for a packet that must stay as it is. It does not look at checksums.
func parseSegments(p []byte) (segments, bool) {
	s := segments{bytes: p}
	ok := s.parseIP() && s.parseTransport() && s.parseVnet()
	return s, ok
}

func (s *segments) parseIP() bool {
	p := s.bytes
	switch {
	case len(p) >= atTransport4 && p[atIP] == 0x45:
		s.protocol = p[atProtocol4]
		s.transportAt = atTransport4
		return s.field(atLength4) == len(p)-atIP && s.field(atFragment4)&^dontFragment == 0
	case len(p) >= atTransport6 && p[atIP]>>4 == 6:
		s.protocol = p[atProtocol6]
		s.transportAt = atTransport6
		return s.field(atLength6) == len(p)-atTransport6
	}
	return false
}

func (s *segments) parseTransport() bool {
	t := s.bytes[s.transportAt:]
	switch {
	case s.protocol == unix.IPPROTO_TCP && len(t) > tcpBytes:
		headerBytes := 4 * int(t[tcpOffset]>>4)
		s.payloadAt = s.transportAt + headerBytes
		// CWR is missing here, because a kernel gives it only to the first segment, and AccECN counts with it.
		ordinary := t[tcpFlags]&^(lastFlags|flagECE) == flagACK
		return ordinary && headerBytes >= tcpBytes && headerBytes < len(t)
	case s.protocol == unix.IPPROTO_UDP && len(t) > udpBytes:
		s.payloadAt = s.transportAt + udpBytes
		return s.field(s.transportAt+udpLength) == len(t) && !s.needsID()
	}
	return false
}

func (s *segments) parseVnet() bool {
	h := wire.ParseVnet(s.bytes)
	want := s.vnet()
	s.unfinished = h.Flags == want.Flags && h.CsumStart == want.CsumStart && h.CsumOffset == want.CsumOffset
	if int(h.HdrLen) > len(s.bytes)-atIP {
		return false
	}
	if h.GSOType != wire.GSONone {
		s.sizeBytes = int(h.GSOSize)
		return s.unfinished && h.GSOType == want.GSOType && s.sizeBytes < len(s.payload())
	}
	s.sizeBytes = len(s.payload())
	finished := h.Flags&^wire.VnetDataValid == 0
	return s.unfinished || finished && s.protocol == unix.IPPROTO_TCP
}

// vnet returns the header with which a kernel cuts the packet into its segments.
func (s *segments) vnet() wire.VnetHeader {
	h := wire.VnetHeader{
		Flags:      wire.VnetNeedsCsum,
		GSOType:    wire.GSOTCPv4,
		HdrLen:     uint16(s.payloadAt - atIP),
		GSOSize:    uint16(s.sizeBytes),
		CsumStart:  uint16(s.transportAt - atIP),
		CsumOffset: tcpSum,
	}
	switch {
	case s.protocol == unix.IPPROTO_UDP:
		h.GSOType = wire.GSOUDPL4
		h.CsumOffset = udpSum
	case !s.ipv4():
		h.GSOType = wire.GSOTCPv6
	}
	return h
}

func (s *segments) ipv4() bool      { return s.transportAt == atTransport4 }
func (s *segments) payload() []byte { return s.bytes[s.payloadAt:] }
func (s *segments) sumAt() int      { return s.transportAt + int(s.vnet().CsumOffset) }

func (s *segments) field(at int) int { return int(binary.BigEndian.Uint16(s.bytes[at:])) }

func (s *segments) setField(at, value int) { binary.BigEndian.PutUint16(s.bytes[at:], uint16(value)) }

// needsID reports whether a router may fragment the packet. Only then its identification has a meaning (RFC 6864).
func (s *segments) needsID() bool { return s.ipv4() && s.field(atFragment4) != dontFragment }

// pseudoSum returns the sum of the pseudo-header, which is the value of an unfinished checksum.
func (s *segments) pseudoSum() uint16 {
	addressesAt := atAddresses6
	if s.ipv4() {
		addressesAt = atAddresses4
	}
	length := len(s.bytes) - s.transportAt
	rest := [...]byte{0, s.protocol, byte(length >> 8), byte(length)}
	return inetsum.Add(inetsum.Add(0, rest[:]), s.bytes[addressesAt:s.transportAt])
}

// sumsAreGood verifies the checksums. It does not trust VnetDataValid, because a TUN that gets that flag
// ignores it too (virtio_net_hdr_to_skb).
func (s *segments) sumsAreGood() bool {
	if s.ipv4() && inetsum.Add(0, s.bytes[atIP:atTransport4]) != inetsum.Good {
		return false
	}
	if s.unfinished {
		return s.field(s.sumAt()) == int(s.pseudoSum())
	}
	return inetsum.Add(s.pseudoSum(), s.bytes[s.transportAt:]) == inetsum.Good
}

// writeHeaders makes lengths, checksums and the virtio-net header agree with a payload that has grown.
func (s *segments) writeHeaders() {
	transportBytes := len(s.bytes) - s.transportAt
	if s.ipv4() {
		s.setField(atLength4, len(s.bytes)-atIP)
		s.setField(atSum4, 0)
		s.setField(atSum4, int(^inetsum.Add(0, s.bytes[atIP:atTransport4])))
	} else {
		s.setField(atLength6, transportBytes)
	}
	if s.protocol == unix.IPPROTO_UDP {
		s.setField(s.transportAt+udpLength, transportBytes)
	}
	s.setField(s.sumAt(), int(s.pseudoSum()))
	s.vnet().Append(s.bytes[:0])
}
