package flowring

import (
	"encoding/binary"
	"net/netip"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
)

// Flags of a Record.
const (
	Denied    = uint16(bpf.ProgramRecordFlagRECORD_DENIED)
	Ingress   = uint16(bpf.ProgramRecordFlagRECORD_INGRESS)
	Revoked   = uint16(bpf.ProgramRecordFlagRECORD_REVOKED)
	Midstream = uint16(bpf.ProgramRecordFlagRECORD_MIDSTREAM)
	Query     = uint16(bpf.ProgramRecordFlagRECORD_QUERY)
	Private   = uint16(bpf.ProgramRecordFlagRECORD_PRIVATE)
)

// Note says more about a Record than its flags. The history stores these numbers.
type Note uint16

// All notes.
const (
	NoNote   Note = iota
	NotFound      // the query has got NXDOMAIN
	TooSoon       // the query has exceeded its sender's rate, and has no name
	Alias         // only a CNAME of an allowed name has let the query pass, or has led to a denied name
	Audited
	Hidden // the name is listed, but another policy keeps the pod from the cluster's DNS
)

// Failed is the Note for HelloFailed.
const Failed Note = 7

// NoRule is the Rule of a tier's default.
const NoRule = uint16(bpf.ProgramRulesNO_RULE)

// Firewall is the Reason of a packet that the guard has refused.
const Firewall = policy.Reason(bpf.ProgramReasonRECORD_FIREWALL)

// Scan is the reason of a packet beyond its sender's share of the table of neighbours.
const Scan = policy.Reason(bpf.ProgramReasonSCAN_DROP)

// Record is a verdict of the programs: struct record in bpf/record.h.
type Record struct {
	Endpoint          uint64 // first 8 bytes of its generation
	Peer              netip.Addr
	OwnPort, PeerPort uint16
	Protocol          uint16 // of a query: its type
	UnixNano          int64
	Flags             uint16
	Hello             Hello
	HTTP              bool // Hello is about a request, or an http rule has admitted the connection
	Proxied           bool // it is about the target of a request to the company's proxy
	Note              Note
	Reason            policy.Reason
	Rule              uint16 // in the tier of Reason
	Legend            uint32
	Name              []byte // from the guest: any bytes
	SharedAddress     bool   // the peer has more names

	// The kernel does not set these; see api.Flow.
	TLS, HandedOver, Traced bool
}

const recordBytes = 56

func (r *Record) decode(b []byte, boot time.Time) {
	host := binary.NativeEndian
	what, text := host.Uint32(b[40:]), b[recordBytes:]
	*r = Record{
		Endpoint: host.Uint64(b), Peer: netip.AddrFrom16([16]byte(b[8:])).Unmap(),
		OwnPort: binary.BigEndian.Uint16(b[24:]), PeerPort: binary.BigEndian.Uint16(b[26:]), Protocol: uint16(host.Uint32(b[28:])),
		UnixNano: boot.UnixNano() + int64(host.Uint64(b[32:])),
		Flags:    uint16(what) &^ (Denied - 1), Reason: policy.Reason(uint16(what) & (Denied - 1)), Rule: uint16(what >> 16),
		Legend: host.Uint32(b[44:]), Name: text[:min(host.Uint32(b[48:]), uint32(len(text)))],
	}
	if shared := host.Uint32(b[52:]); r.Flags&Query != 0 {
		r.Note = Note(shared)
	} else {
		r.SharedAddress = shared != 0
	}
	if r.Flags&Query == 0 {
		const ofRequest = 0x100 // OF_REQUEST in bpf/http.h
		const proxied = 0x200   // PROXIED in bpf/proxy.h
		result := host.Uint32(b[28:]) >> 16
		r.Hello = Hello(result)
		r.HTTP = result&ofRequest != 0
		r.Proxied = result&proxied != 0
	}
	if r.Hello == HelloNoSlot { // the relay refuses it also in audit mode
		r.Flags |= Denied
		r.Reason = policy.FlowLimit
		r.Hello = 0
		r.HTTP = false
	}
	if r.Hello == HelloFailed { // no rule has denied it
		r.Flags &^= Denied
		r.Reason = policy.ToRelay
		r.Hello = 0
		r.Note = Failed
	}
	if r.Reason == policy.Audited && r.Note == NoNote {
		r.Note = Audited
	}
}
