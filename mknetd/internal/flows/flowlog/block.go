package flowlog

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// A block has records of one endpoint. It is a series of frames, each with two bytes for its
// length: first a head, then the records. Other builds read it, so add fields only at the end
// of a frame.

var order = binary.LittleEndian

// frame appends the bytes of fill, after their length.
func frame(b []byte, fill func([]byte) []byte) []byte {
	at := len(b)
	b = fill(append(b, 0, 0))
	order.PutUint16(b[at:], uint16(len(b)-at-2))
	return b
}

// cutFrame returns the first frame, or nil at the end of the block.
func cutFrame(b []byte, leastBytes int) (content, rest []byte) {
	if len(b) < 2 {
		return nil, b
	}
	n := int(order.Uint16(b))
	if n < leastBytes || n > len(b)-2 {
		return nil, b
	}
	return b[2 : 2+n], b[2+n:]
}

// appendText cuts a text at 255 bytes, the length of the longest domain name.
func appendText[T string | []byte](b []byte, text T) []byte {
	text = text[:min(len(text), 255)]
	return append(append(b, byte(len(text))), text...)
}

func cutText(b []byte) (string, []byte) {
	if len(b) == 0 || int(b[0]) >= len(b) {
		return "", nil
	}
	return string(b[1:][:b[0]]), b[1:][b[0]:]
}

// owner is the part of an endpoint's record by which users find its flows, also after DEL.
type owner struct {
	generation endpoint.Generation
	address    netip.Addr
	attachment endpoint.Attachment
	pod        endpoint.Pod
}

func (o *owner) id() uint64 { return binary.BigEndian.Uint64(o.generation[:]) }

func (o *owner) texts() []*string {
	return []*string{&o.attachment.Network, &o.attachment.ContainerID, &o.attachment.IfName, &o.pod.Namespace, &o.pod.Name}
}

func (o *owner) name() string {
	switch {
	case o.pod.Name == "":
		return o.attachment.ContainerID
	case o.pod.Namespace == "":
		return o.pod.Name
	}
	return o.pod.Namespace + "/" + o.pod.Name
}

// head is the state of an endpoint's log before a block.
type head struct {
	owner
	records uint64
	lost    uint64 // sum of the losses that these records report
}

const headBytes = 48

func (h *head) encode(b []byte) []byte {
	address := h.address.As16()
	b = append(append(b, h.generation[:]...), address[:]...)
	b = order.AppendUint64(order.AppendUint64(b, h.records), h.lost)
	for _, text := range h.texts() {
		b = appendText(b, *text)
	}
	return b
}

func decodeHead(b []byte) head {
	h := head{records: order.Uint64(b[32:]), lost: order.Uint64(b[40:])}
	h.generation, h.address = endpoint.Generation(b), netip.AddrFrom16([16]byte(b[16:])).Unmap()
	b = b[headBytes:]
	for _, text := range h.texts() {
		*text, b = cutText(b)
	}
	return h
}

// stored is the frame of a record: seq, time, flags, protocol, own port, peer's port, peer
// (of a loss: its count), number of other names, rule, name, other names. The record
// of a trace has one more byte, traceByte.
type stored []byte

const (
	storedBytes = 41
	lossFlag    = 1 // beside the flags of package flowring
	// Three bits each for the flowring.Note and the flowring.Hello.
	noteShift, helloShift, threeBits = 1, 4, 7
	tlsFlag, handedOverFlag          = 1 << 7, 1 << 8
	httpFlag                         = 1 << 9
	proxiedBit                       = 1 << 15 // in the protocol of a flow, because all flags are taken
	traceByte                        = 1
)

var notes = [threeBits + 1]string{
	flowring.NotFound: api.FlowNotFound, flowring.TooSoon: api.FlowsTooFast,
	flowring.Alias: api.FlowAlias, flowring.Audited: api.FlowAudited, flowring.Failed: api.FlowFailed,
}

func encodeRecord(b []byte, seq uint64, r *flowring.Record, rule string, others []string) []byte {
	b = order.AppendUint64(order.AppendUint64(b, seq), uint64(r.UnixNano))
	flags := r.Flags | uint16(r.Note&threeBits)<<noteShift | uint16(r.Hello&threeBits)<<helloShift
	if r.TLS {
		flags |= tlsFlag
	}
	if r.HTTP {
		flags |= httpFlag
	}
	if r.HandedOver {
		flags |= handedOverFlag
	}
	protocol := r.Protocol
	if r.Proxied {
		protocol |= proxiedBit
	}
	for _, n := range [...]uint16{flags, protocol, r.OwnPort, r.PeerPort} {
		b = order.AppendUint16(b, n)
	}
	peer := r.Peer.As16()
	b = appendText(appendText(append(append(b, peer[:]...), byte(len(others))), rule), r.Name)
	for _, name := range others {
		b = appendText(b, name)
	}
	if r.Traced {
		b = append(b, traceByte)
	}
	return b
}

func lossRecord(count uint64, note flowring.Note) *flowring.Record {
	var b [16]byte
	order.PutUint64(b[:], count)
	return &flowring.Record{UnixNano: time.Now().UnixNano(), Flags: lossFlag, Note: note, Peer: netip.AddrFrom16(b)}
}

func (s stored) seq() uint64          { return order.Uint64(s) }
func (s stored) time() time.Time      { return time.Unix(0, int64(order.Uint64(s[8:]))).UTC() }
func (s stored) has(flag uint16) bool { return order.Uint16(s[16:])&flag != 0 }

func (s stored) note() flowring.Note {
	return flowring.Note(order.Uint16(s[16:]) >> noteShift & threeBits)
}

// lost returns the number of records that have found no room in the ring.
func (s stored) lost() uint64 {
	if !s.has(lossFlag) || s.note() != flowring.NoNote {
		return 0
	}
	return order.Uint64(s[24:])
}

func (s stored) flow(o *owner) api.Flow {
	f := api.Flow{Seq: s.seq(), Time: s.time(), Verdict: api.FlowAllowed, Endpoint: o.name(), Generation: o.generation, Address: o.address}
	switch f.Note = notes[s.note()]; {
	case s.has(lossFlag):
		f.Verdict, f.Note, f.Count = api.FlowsLost, cmp.Or(f.Note, api.FlowsOverrun), order.Uint64(s[24:])
		return f
	case s.has(flowring.Revoked):
		f.Note = api.FlowRevoked
	case s.has(flowring.Midstream):
		f.Note = api.FlowMidstream
	}
	if s.has(flowring.Denied) {
		f.Verdict = api.FlowDenied
	}
	rule, rest := cutText(s[storedBytes:])
	name, rest := cutText(rest)
	f.Rule, f.Entry, _ = strings.Cut(rule, entrySeparator)
	f.Name = quote.Domain(name)
	f.Direction = policy.Egress.String()
	for range s[storedBytes-1] {
		name, rest = cutText(rest)
		f.OtherNames = append(f.OtherNames, quote.Domain(name))
	}
	f.Trace = len(rest) > 0 && rest[0]&traceByte != 0
	protocol := policy.Protocol(order.Uint16(s[18:]))
	if s.has(flowring.Query) {
		f.Protocol, f.QueryType = api.FlowDNS, strings.TrimPrefix(dnsmessage.Type(protocol).String(), "Type")
		return f
	}
	f.Proxied = protocol&proxiedBit != 0
	protocol &^= proxiedBit
	f.Protocol, f.Peer = protocol.String(), netip.AddrFrom16([16]byte(s[24:])).Unmap()
	f.Private, f.TLS, f.HandedOver = s.has(flowring.Private), s.has(tlsFlag), s.has(handedOverFlag)
	f.HTTP = s.has(httpFlag) && !s.has(flowring.Denied)
	switch hello := flowring.Hello(order.Uint16(s[16:]) >> helloShift & threeBits); {
	case hello != 0 && s.has(httpFlag):
		f.Protocol = api.FlowHTTP
		f.Note = cmp.Or(f.Note, hello.RequestNote())
	case hello != 0:
		f.Protocol, f.Note = api.FlowTLS, cmp.Or(f.Note, hello.Note())
	}
	if protocol.HasPorts() {
		f.SourcePort, f.Port = order.Uint16(s[20:]), order.Uint16(s[22:])
	}
	if s.has(flowring.Ingress) {
		f.Direction, f.SourcePort, f.Port = policy.Ingress.String(), f.Port, f.SourcePort
	}
	return f
}
