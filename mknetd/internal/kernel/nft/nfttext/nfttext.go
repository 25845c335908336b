// Package nfttext prints rules for golden files, much as the nft program does. That program needs
// root, changes its output between versions, and cannot name our eBPF programs.
package nfttext

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"strings"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

var hookNames = []string{"prerouting", "input", "forward", "output", "postrouting"}

// Chain returns the heading of a chain.
func Chain(c nft.Chain) string {
	if c.Regular {
		return "chain " + c.Name
	}
	kind := map[bool]string{false: "filter", true: "nat"}[c.NAT]
	return fmt.Sprintf("chain %s: type %s hook %s priority %d", c.Name, kind, hookNames[c.Hook], c.Priority)
}

// field is a property of a packet, with the form of its values.
type field struct {
	name string
	show func([]byte) string
}

func hexBytes(b []byte) string  { return fmt.Sprintf("%#x", b) }
func bigEndian(b []byte) string { return new(big.Int).SetBytes(b).String() }
func native(b []byte) uint32    { return binary.NativeEndian.Uint32(append(bytes.Clone(b), 0, 0, 0)) }
func hexNumber(b []byte) string { return fmt.Sprintf("%#x", native(b)) }

func nameText(b []byte) string { return strings.TrimRight(string(b), "\x00") }

func addressText(b []byte) string {
	a, _ := netip.AddrFromSlice(b)
	return a.String()
}

func oneOf(names map[uint32]string) func([]byte) string {
	return func(b []byte) string {
		if name, ok := names[native(b)]; ok {
			return name
		}
		return fmt.Sprint(native(b))
	}
}

var (
	metaFields = map[expr.MetaKey]field{
		expr.MetaKeyMARK:     {"mark", hexNumber},
		expr.MetaKeyIIFGROUP: {"iifgroup", hexNumber},
		expr.MetaKeyOIFGROUP: {"oifgroup", hexNumber},
		expr.MetaKeyIIFNAME:  {"iifname", nameText},
		expr.MetaKeyOIFNAME:  {"oifname", nameText},
		expr.MetaKeySKUID:    {"skuid", oneOf(nil)},
		expr.MetaKeyOIF:      {"oif", oneOf(nil)},
		expr.MetaKeyPKTTYPE:  {"pkttype", oneOf(map[uint32]string{0: "host", 2: "multicast"})},
		expr.MetaKeyL4PROTO:  {"l4proto", oneOf(map[uint32]string{1: "icmp", 6: "tcp", 17: "udp", 58: "icmpv6"})},
	}
	ctFields = map[expr.CtKey]field{
		expr.CtKeySTATE: {"ct state", oneOf(map[uint32]string{
			1: "invalid", 2: "established", 4: "related", 6: "established|related", 8: "new",
		})},
		expr.CtKeySTATUS:    {"ct status", oneOf(map[uint32]string{1 << 5: "dnat"})},
		expr.CtKeyDIRECTION: {"ct direction", oneOf(map[uint32]string{0: "original", 1: "reply"})},
		expr.CtKeyDST:       {"ct original daddr", addressText},
		expr.CtKeyDSTIP:     {"ct original ip daddr", addressText},
		expr.CtKeyDSTIP6:    {"ct original ip6 daddr", addressText},
		expr.CtKeyPROTODST:  {"ct original dport", bigEndian},
		expr.CtKeyZONE:      {"ct zone", oneOf(nil)},
	}
	routeFields = map[expr.RtKey]field{
		expr.RtNexthop4: {"rt ip nexthop", addressText},
		expr.RtNexthop6: {"rt ip6 nexthop", addressText},
		expr.RtTCPMSS:   {"rt mss", hexBytes},
	}
	headerFields = map[string]field{
		"ip[12:16]": {"ip saddr", addressText}, "ip6[8:24]": {"ip6 saddr", addressText},
		"ip[16:20]": {"ip daddr", addressText}, "ip6[24:40]": {"ip6 daddr", addressText},
		"l4[0:2]": {"sport", bigEndian}, "l4[2:4]": {"dport", bigEndian}, "l4[13:14]": {"tcp flags", hexBytes},
	}
	verdictNames = map[expr.VerdictKind]string{
		expr.VerdictAccept: "accept", expr.VerdictDrop: "drop", expr.VerdictReturn: "return",
		expr.VerdictJump: "jump ", expr.VerdictGoto: "goto ",
	}
)

func fieldOf[K comparable](known map[K]field, key K, otherwise string) field {
	if f, ok := known[key]; ok {
		return f
	}
	return field{otherwise, hexBytes}
}

// raw prints an expression that has no text of its own, with all fields that are set.
func raw(e any) string {
	v := reflect.ValueOf(e).Elem()
	var set []string
	for f, value := range v.Fields() {
		if !value.IsZero() {
			set = append(set, fmt.Sprintf("%s:%v", f.Name, value))
		}
	}
	return strings.TrimSuffix(strings.ToLower(v.Type().Name())+"("+strings.Join(set, " ")+")", "()")
}

// printer follows the one register through a rule.
type printer struct {
	family   endpoint.Family
	programs map[uint32]string // by descriptor
	loaded   field
	constant []byte // in place of loaded
}

// Rule returns a rule as one line. programs has the names of eBPF programs, by descriptor.
func Rule(family endpoint.Family, r []nft.Expression, programs map[uint32]string) string {
	p := printer{family: family, programs: programs}
	var parts []string
	for _, e := range r {
		if text := p.expression(e); text != "" {
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, ", ")
}

// access loads a field into the register, or writes the register to it.
func (p *printer) access(f field, write bool) string {
	switch {
	case !write:
		p.loaded = f
		p.constant = nil
		return ""
	case p.constant != nil:
		return f.name + " set " + f.show(p.constant)
	}
	return f.name + " set " + p.loaded.name
}

// copied is like access, for the other registers.
func copied(f field, register uint32, write bool) string {
	if write {
		return fmt.Sprintf("%s set r%d", f.name, register)
	}
	return fmt.Sprintf("r%d set %s", register, f.name)
}

func (p *printer) expression(e nft.Expression) string {
	switch e := e.(type) {
	case *expr.Immediate:
		p.constant = e.Data
		return ""
	case *expr.Bitwise:
		p.loaded.name += " & " + p.loaded.show(e.Mask)
		if bigEndian(e.Xor) != "0" {
			p.loaded.name += " ^ " + p.loaded.show(e.Xor)
		}
		return ""
	case *expr.Meta:
		if e.Register != nft.Register {
			return copied(metaFields[e.Key], e.Register, e.SourceRegister)
		}
		return p.access(fieldOf(metaFields, e.Key, raw(e)), e.SourceRegister)
	case *expr.Ct:
		if e.Register != nft.Register {
			return copied(ctFields[e.Key], e.Register, e.SourceRegister)
		}
		return p.access(fieldOf(ctFields, e.Key, raw(e)), e.SourceRegister)
	case *expr.Rt:
		return p.access(fieldOf(routeFields, e.Key, raw(e)), false)
	case *expr.Fib:
		routeType := oneOf(map[uint32]string{0: "none", 1: "unicast", 7: "unreachable"})
		return p.access(field{raw(e), routeType}, false)
	case *expr.Byteorder:
		return p.access(field{p.loaded.name + " " + raw(e), hexBytes}, false)
	case *expr.Exthdr:
		return p.access(field{raw(e), hexBytes}, e.SourceRegister != 0)
	case *expr.Redir:
		return p.access(field{raw(e), bigEndian}, true)
	case *expr.Payload:
		header := []string{"link", nft.FamilyName(p.family), "l4"}[e.Base]
		at := fmt.Sprintf("%s[%d:%d]", header, e.Offset, e.Offset+e.Len)
		if e.CsumType != expr.CsumTypeNone {
			at += fmt.Sprintf(" (checksum at %d)", e.CsumOffset)
		}
		return p.access(fieldOf(headerFields, at, at), e.OperationType == expr.PayloadWrite)
	case *expr.Cmp:
		return p.loaded.name + []string{" == ", " != ", " < ", " <= ", " > ", " >= "}[e.Op] + p.loaded.show(e.Data)
	case *expr.Lookup:
		return p.loaded.name + map[bool]string{false: " in @", true: " not in @"}[e.Invert] + e.SetName
	case *expr.Dynset:
		return []string{"add @", "update @", "delete @"}[e.Operation] + e.SetName + " with " + p.loaded.name
	case *expr.Reject:
		return "reject with " + []string{fmt.Sprint("icmp code ", e.Code), "tcp reset"}[e.Type]
	case *expr.Verdict:
		return verdictNames[e.Kind] + e.Chain
	case *expr.Match:
		if info, ok := e.Info.(*xt.Unknown); ok && e.Name == "bpf" {
			return "bpf " + p.programs[native((*info)[4:])]
		}
		if info, ok := e.Info.(*xt.ConntrackMtinfo3); ok && info.MatchFlags == uint16(xt.ConntrackOrigDst) {
			return fmt.Sprintf("ct original daddr & 0x%s == %s", info.OrigDstMask, info.OrigDstAddr)
		}
		return raw(e.Info)
	}
	return raw(e)
}
