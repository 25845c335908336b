package trace

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// ownPort identifies the packets of a trace, also behind NAT.
type ownPort struct {
	protocol uint8
	port     uint16 // the source port, or ICMP's identifier
}

// announce declares the packet that a socket is about to send, so that nobody takes it for a workload's.
func (t *Tracer) announce(s *socket) {
	key := ownPort{s.number(), s.sourcePort}
	t.sending.Store(key, s)
	s.atClose = append(s.atClose, func() { t.sending.CompareAndDelete(key, s) })
}

// IsOwn reports whether an IP packet on its way to a child belongs to the probe or to a running trace.
func (t *Tracer) IsOwn(packet []byte) bool {
	var head [40 + 8]byte // so a short packet needs no check
	copy(head[:], packet)
	from, f := netip.AddrFrom4([4]byte(head[12:])), ipv4
	if head[0]>>4 == 6 {
		from, f = netip.AddrFrom16([16]byte(head[8:])), ipv6
	}
	if from == t.peersIn(endpoint.FamilyOf(from))[0].Addr() {
		return true
	}
	portAt := f.headerBytes
	if head[f.protocolAt] == unix.IPPROTO_ICMP || head[f.protocolAt] == unix.IPPROTO_ICMPV6 {
		portAt += 4
	}
	_, isOwn := t.sending.Load(ownPort{head[f.protocolAt], binary.BigEndian.Uint16(head[portAt:])})
	return isOwn
}
