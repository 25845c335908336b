package steering

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// Receipt names one packet of one flow. The program cannot number the packets, because it does not learn which of
// them a full queue drops. So the program and the pump each calculate a fingerprint.
type Receipt struct {
	slot        uint32
	fingerprint uint32
}

// SameSlot reports whether two packets count as one flow. The later receipt then makes the earlier one needless.
func (r Receipt) SameSlot(other Receipt) bool { return r.slot == other.slot }

// scatter is 2^32 divided by the square of the golden ratio, for multiplicative hashing.
const scatter = 0x61c88647

func mix(hash, word uint32) uint32 { return (hash + word) * scatter }

func word(b []byte) uint32 { return binary.BigEndian.Uint32(b) }

// ReceiptOf returns the receipt of an IP packet, as the program calculates it. It returns false for a packet
// without one, such as a fragment.
//
// The program runs before the kernel cuts a packet or finishes its checksum. So the fingerprint uses only what the
// last segment shares with the whole: where TCP's data ends and what it acknowledges, or else the last 8 bytes.
func ReceiptOf(ip []byte) (Receipt, bool) {
	protocol, addresses, body, ok := splitIP(ip)
	if !ok {
		return Receipt{}, false
	}
	var ports uint32
	first := word(ip[len(ip)-8:])
	second := word(ip[len(ip)-4:])
	switch {
	case protocol == unix.IPPROTO_TCP && len(body) >= 20:
		ports = word(body)
		first = word(body[4:]) + uint32(len(body)) - 4*uint32(body[12]>>4)
		second = word(body[8:])
	case protocol == unix.IPPROTO_UDP && len(body) >= 8:
		ports = word(body)
	case protocol == unix.IPPROTO_TCP, protocol == unix.IPPROTO_UDP:
		return Receipt{}, false
	}
	var flow uint32
	for at := 0; at < len(addresses); at += 4 {
		flow = mix(flow, word(addresses[at:]))
	}
	flow = mix(mix(flow, uint32(protocol)), ports)
	return Receipt{slot: flow >> (32 - slotBits), fingerprint: mix(mix(flow, first), second)}, true
}

// splitIP returns false for a packet that the program steers without its flow, or that is a fragment.
func splitIP(ip []byte) (protocol byte, addresses, body []byte, ok bool) {
	switch {
	case len(ip) >= 20 && ip[0]>>4 == 4:
		protocol = ip[9]
		addresses = ip[12:20]
		body = ip[min(4*int(ip[0]&15), len(ip)):]
		ok = binary.BigEndian.Uint16(ip[6:])&(moreFragments4|fragmentOffset4) == 0
	case len(ip) >= 40 && ip[0]>>4 == 6:
		protocol = ip[6]
		addresses = ip[8:40]
		body = ip[40:]
		ok = protocol != unix.IPPROTO_FRAGMENT && protocol != unix.IPPROTO_HOPOPTS && protocol != unix.IPPROTO_DSTOPTS
	}
	return protocol, addresses, body, ok && protocol != unix.IPPROTO_ICMP && protocol != unix.IPPROTO_ICMPV6
}
