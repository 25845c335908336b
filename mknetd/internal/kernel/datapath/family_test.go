package datapath

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Tests describe their packets in IPv4. With Config.IPv6, their endpoints are dual-stack and the
// labs translate each packet.

func inEachFamily(t *testing.T, test func(t *testing.T, cfg Config)) {
	t.Helper()
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { test(t, Config{IPv6: f == netlab.IPv6}) })
}

// twin returns the IPv6 address that stands for an IPv4 address.
func twin(a netip.Addr) netip.Addr {
	if a.IsLoopback() {
		return netip.IPv6Loopback()
	}
	return netip.AddrFrom16([16]byte(slices.Concat([]byte{0x20, 1, 0xd, 0xb8, 0, 0xf, 11: 0}, a.AsSlice())))
}

func (l *policyLab) onWire(a netip.Addr) netip.Addr {
	if l.six {
		return twin(a)
	}
	return a
}

func withFamily(ep endpoint.Endpoint, cfg Config) endpoint.Endpoint {
	if cfg.IPv6 {
		ep.IPv6 = endpoint.IP{Address: twin(ep.Address), Gateway: twin(ep.Gateway)}
	}
	return ep
}

func isIPv6(frame []byte) bool { return binary.BigEndian.Uint16(frame[12:]) == unix.ETH_P_IPV6 }

// inFamily translates a frame of IPv4 if six is true, and returns the program that gets the result.
func inFamily(d *Datapath, six bool, name string, frame []byte) (*ebpf.Program, []byte) {
	if six && binary.BigEndian.Uint16(frame[12:]) == unix.ETH_P_IP {
		frame = slices.Concat(frame[:12], []byte{0x86, 0xdd}, toIPv6(frame[14:]))
	}
	if isIPv6(frame) && d.HasIPv6() {
		return byName(d.programsOf(endpoint.IPv6))[name], frame
	}
	return d.names[name], frame
}

// toIPv6 translates a packet, also the one inside an ICMP error. Options become an extension
// header, and a wrong first byte a wrong version. Checksums stay as they are.
func toIPv6(p []byte) []byte {
	if len(p) < 20 {
		return append([]byte{0x60}, p...)
	}
	header, version := max(int(p[0]&15)*4, 20), byte(0x60)
	if p[0]>>4 != 4 || p[0]&15 < 5 {
		version = 0x40
	}
	next, rest, frag := p[9], slices.Clone(p[header:]), binary.BigEndian.Uint16(p[6:])&0x3fff
	if next == protoICMP {
		next = unix.IPPROTO_ICMPV6
		if len(rest) >= 8 && frag&0x1fff == 0 {
			if rest[0] == 3 || rest[0] == 11 {
				rest = append(rest[:8:8], toIPv6(rest[8:])...)
			}
			if typ, ok := map[byte]byte{8: 128, 0: 129, 3: 1, 11: 3, 5: 137}[rest[0]]; ok {
				rest[0] = typ
			}
		}
	}
	if next == unix.IPPROTO_AH { // in IPv6 the programs read its next header
		rest = append(extension(unix.IPPROTO_NONE), rest...)
	}
	if header > 20 {
		next, rest = unix.IPPROTO_DSTOPTS, append(extension(next), rest...)
	}
	if frag != 0 {
		offset := frag<<3 | frag>>13
		next, rest = unix.IPPROTO_FRAGMENT, append([]byte{next, 0, byte(offset >> 8), byte(offset), 0, 0, p[4], p[5]}, rest...)
	}
	out := packet6(twin(netip.AddrFrom4([4]byte(p[12:]))), twin(netip.AddrFrom4([4]byte(p[16:]))), next, rest)
	out[0], out[7] = version, p[8]
	// The length keeps its distance to the bytes that are there.
	binary.BigEndian.PutUint16(out[4:], uint16(len(rest)+int(binary.BigEndian.Uint16(p[2:]))-len(p)))
	if len(rest) > 0 && binary.BigEndian.Uint16(out[4:]) == 0 { // 0 would mean a jumbogram
		out[5] = 1
	}
	return out
}

func packet6(src, dst netip.Addr, next uint8, parts ...[]byte) []byte {
	rest := slices.Concat(parts...)
	return slices.Concat([]byte{0x60, 0, 0, 0, byte(len(rest) >> 8), byte(len(rest)), next, 255}, src.AsSlice(), dst.AsSlice(), rest)
}

// extension returns an extension header with nothing but padding.
func extension(next uint8) []byte { return []byte{next, 0, 1, 4, 0, 0, 0, 0} }
