package nft

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// Expression is a part of a rule.
type Expression = expr.Any

// Register is the one register that our expressions load into and read from.
const Register = unix.NFT_REG_1

// Verdicts. Accept ends only its own chain.
var (
	Drop   Expression = &expr.Verdict{Kind: expr.VerdictDrop}
	Accept Expression = &expr.Verdict{Kind: expr.VerdictAccept}
)

// FromUser matches packets of programs of other users than root, but not of the kernel.
var FromUser = Not([]Expression{Meta(expr.MetaKeySKUID), Equal(Number(0))})

// ToLocal matches packets to an address of the host. It is the match "addrtype" of iptables,
// which the firewall needs anyway: some kernels for containers lack the expression "fib".
var ToLocal = []Expression{&expr.Match{Name: "addrtype", Rev: 1, Info: &xt.AddrTypeV1{Dest: 1 << unix.RTN_LOCAL}}}

// Number encodes a value that the kernel has in the machine's byte order.
func Number(v uint32) []byte { return binary.NativeEndian.AppendUint32(nil, v) }

// Meta loads a property of the packet.
func Meta(key expr.MetaKey) Expression { return &expr.Meta{Key: key, Register: Register} }

// SetMeta changes a property of the packet.
func SetMeta(key expr.MetaKey, value []byte) []Expression {
	return []Expression{&expr.Immediate{Register: Register, Data: value}, &expr.Meta{Key: key, Register: Register, SourceRegister: true}}
}

// Equal compares the value that the expression before it has loaded.
func Equal(b []byte) Expression { return &expr.Cmp{Op: expr.CmpOpEq, Register: Register, Data: b} }

// Not inverts a match that ends with Equal.
func Not(match []Expression) []Expression {
	last := len(match) - 1
	return append(match[:last:last], &expr.Cmp{Op: expr.CmpOpNeq, Register: Register, Data: match[last].(*expr.Cmp).Data})
}

// Bits matches if the loaded number has this value in the bits of the mask.
func Bits(load Expression, value, mask uint32) []Expression {
	return masked(load, Number(value), Number(mask))
}

func masked(load Expression, value, mask []byte) []Expression {
	return []Expression{load, keepBits(mask), Equal(value)}
}

func keepBits(mask []byte) Expression {
	return &expr.Bitwise{SourceRegister: Register, DestRegister: Register, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask))}
}

// Protocol matches packets of a protocol of IP.
func Protocol(number uint8) []Expression {
	return []Expression{Meta(expr.MetaKeyL4PROTO), Equal([]byte{number})}
}

// Header matches bytes of a header. base is unix.NFT_PAYLOAD_NETWORK_HEADER or
// unix.NFT_PAYLOAD_TRANSPORT_HEADER.
func Header(base, offset uint32, b []byte) []Expression {
	return []Expression{&expr.Payload{DestRegister: Register, Base: expr.PayloadBase(base), Offset: offset, Len: uint32(len(b))}, Equal(b)}
}

func address(offset uint32) Expression {
	size := uint32(net.IPv4len)
	if offset == source6 || offset == destination6 {
		size = net.IPv6len
	}
	return &expr.Payload{DestRegister: Register, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size}
}

// InPrefix matches if the address at this offset is in the prefix.
func InPrefix(offset uint32, p netip.Prefix) []Expression {
	return masked(address(offset), p.Masked().Addr().AsSlice(), net.CIDRMask(p.Bits(), p.Addr().BitLen()))
}

// InSet matches if the address at this offset is in the table's set.
func InSet(offset uint32) []Expression {
	return []Expression{address(offset), &expr.Lookup{SourceRegister: Register, SetName: setName}}
}

// MaskedInSet is like InSet, but first clears the bits of the address outside the mask.
func MaskedInSet(offset uint32, mask net.IPMask) []Expression {
	return slices.Insert(InSet(offset), 1, keepBits(mask))
}

// Mark matches packets with this mark.
func Mark(value uint32) []Expression {
	return []Expression{Meta(expr.MetaKeyMARK), Equal(Number(value))}
}

// SetMark gives the packet this mark.
func SetMark(value uint32) []Expression { return SetMeta(expr.MetaKeyMARK, Number(value)) }
