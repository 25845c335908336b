package trace

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"strings"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/endpoint"
)

// ownPort identifies the packets of a trace, also behind NAT.
type ownPort struct {
	protocol uint8
	port     uint16 // the source port, or ICMP's identifier
}

// announce declares the packet that a socket is about to send, so that nobody takes it for a workload's.
func (t *Tracer) announce(j job, s *socket) {
	key := ownPort{s.number(), s.sourcePort}
	t.sending.Store(key, s)
	s.atClose = append(s.atClose, func() { t.sending.CompareAndDelete(key, s) })
	if t.Expect == nil {
		return
	}
	own := flowlog.Trace{
		From:       j.From,
		To:         netip.AddrPortFrom(j.To, j.Port),
		Protocol:   uint16(j.Protocol),
		SourcePort: s.sourcePort,
		IsNewName:  j.isNewName,
	}
	if j.sender != nil {
		own.Sender = datapath.Identity(j.sender.Generation)
	}
	if query := new(dns.Message); query.Unpack(j.payload) == nil && len(query.Questions) == 1 {
		own.Name = strings.TrimSuffix(query.Questions[0].Name.String(), ".")
		own.QueryType = uint16(query.Questions[0].Type)
	}
	s.atClose = append(s.atClose, t.Expect(own))
}

// IsOwn reports whether an IP packet on its way to a child belongs to the probe or to a running trace.
func (t *Tracer) IsOwn(packet []byte) bool {
	var head [40 + 8]byte // so a short packet needs no check
	copy(head[:], packet)
	from, f := netip.AddrFrom4([4]byte(head[12:])), ipv4
	if head[0]>>4 == 6 {
		from, f = netip.AddrFrom16([16]byte(head[8:])), ipv6
	}
	// Only the probe's TCP passes a child's link. A real client can have its address, but not its options.
	hasOptions := bytes.HasPrefix(packet[min(int(f.headerBytes)+20, len(packet)):], []byte(probeOptions))
	if hasOptions && from == t.peersIn(endpoint.FamilyOf(from))[0].Addr() {
		return true
	}
	portAt := f.headerBytes
	if head[f.protocolAt] == unix.IPPROTO_ICMP || head[f.protocolAt] == unix.IPPROTO_ICMPV6 {
		portAt += 4
	}
	_, isOwn := t.sending.Load(ownPort{head[f.protocolAt], binary.BigEndian.Uint16(head[portAt:])})
	return isOwn
}
