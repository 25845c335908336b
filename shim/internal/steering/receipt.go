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

// SameFlow reports whether the later of two receipts makes the other needless.
func (r Receipt) SameFlow(other Receipt) bool { return r.slot == other.slot }

// scatter is 2^32 divided by the square of the golden ratio, for multiplicative hashing.
const scatter = 0x61c88647

func mix(hash, word uint32) uint32 { return (hash + word) * scatter }

// ReceiptOf returns the receipt of an IP packet, as the program calculates it. It returns false for a fragment,
// and for a packet that is neither TCP nor UDP.
func ReceiptOf(ip []byte) (Receipt, bool) {
	word := func(at int) uint32 { return binary.BigEndian.Uint32(ip[at:]) }
	var protocol byte
	var addresses []byte
	var transport int
	switch {
	case len(ip) >= 20 && ip[0]>>4 == 4 && word(4)&(moreFragments4|fragmentOffset4) == 0:
		protocol = ip[9]
		addresses = ip[12:20]
		transport = 4 * int(ip[0]&15)
	case len(ip) >= 40 && ip[0]>>4 == 6:
		protocol = ip[6]
		addresses = ip[8:40]
		transport = 40
	}
	first, second, ok := fingerprintWords(protocol, transport, len(ip))
	if !ok {
		return Receipt{}, false
	}
	var flow uint32
	for at := 0; at < len(addresses); at += 4 {
		flow = mix(flow, binary.BigEndian.Uint32(addresses[at:]))
	}
	flow = mix(mix(flow, uint32(protocol)), word(transport))
	return Receipt{
		slot:        flow >> (32 - slotBits),
		fingerprint: mix(mix(flow, word(first)), word(second)) + uint32(len(ip)),
	}, true
}

// fingerprintWords returns the offsets of the two words that tell a flow's packets apart. They leave checksums
// out, because the kernel may finish those after the program has run.
func fingerprintWords(protocol byte, transport, packetBytes int) (first, second int, ok bool) {
	switch {
	case protocol == unix.IPPROTO_TCP: // the sequence and acknowledgement numbers
		return transport + 4, transport + 8, transport+12 <= packetBytes
	case protocol != unix.IPPROTO_UDP:
		return 0, 0, false
	case transport+12 <= packetBytes: // both ends of the payload
		return transport + 8, packetBytes - 4, true
	}
	return transport, transport, transport+4 <= packetBytes
}
