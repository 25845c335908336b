package listed

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/mknetd/internal/kernel/datapath/learned"
)

// Request is a question about an HTTP request: struct request of bpf/http.h, and struct target of bpf/proxy.h.
type Request struct {
	Client netip.AddrPort
	Server netip.Addr
	Name   string
	Fault  flowring.Hello

	// Only for a request to the company's proxy:
	Port      uint16 // of its target
	Unchecked bool   // a tls or http rule is not enough
	Quiet     bool   // it gets no record

	// Addresses are those at which the proxy may find the target. The rules must allow each.
	Addresses []Address
}

// MaxAddresses is TARGET_ADDRESSES of bpf/proxy.h. The programs read no more.
const MaxAddresses = 128

// Address is struct target_address of bpf/proxy.h.
type Address struct {
	Addr  netip.Addr // invalid: the name has no answer
	Flags uint32
}

// The flags of an Address. bpf/proxy.h explains them.
const (
	Private = 1 << iota
	unknown
	Closed
	Refused
	Paired
)

// Is6 reports whether only the programs for IPv6 can answer.
func (r Request) Is6() bool {
	is6 := func(a Address) bool { return a.Addr.Is6() }
	return r.Client.Addr().Is6() || r.Server.Is6() || slices.ContainsFunc(r.Addresses, is6)
}

// Frame returns the question behind an empty Ethernet header.
func (r Request) Frame(secret learned.Secret) []byte {
	const ethernetBytes = 14
	name := secret.Name(r.Client.Addr(), r.Name)
	frame := name.Append(make([]byte, ethernetBytes, 512))
	server := r.Server.As16()
	frame = append(frame, server[:]...)
	frame = binary.BigEndian.AppendUint16(frame, r.Client.Port())
	frame = binary.NativeEndian.AppendUint16(frame, uint16(r.Fault))
	frame = binary.BigEndian.AppendUint16(frame, r.Port)
	frame, _ = binary.Append(frame, binary.BigEndian, []bool{r.Unchecked, r.Quiet}) // it fails only for other types
	for _, a := range r.Addresses {
		if !a.Addr.IsValid() {
			a = Address{r.Server, a.Flags | unknown}
		}
		address := a.Addr.As16()
		frame = binary.NativeEndian.AppendUint32(append(frame, address[:]...), a.Flags)
	}
	return frame
}
