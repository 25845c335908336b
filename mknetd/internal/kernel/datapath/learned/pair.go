package learned

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// Pair returns the address under which Learn remembers that a name has an address, however
// many other names have it. The check of a TLS server name computes it too (pair_of in
// bpf/tls_names.h), and then compares the name's text.
func Pair(endpoint uint64, n *Name, address netip.Addr) netip.Addr {
	a, peer, hash := aliases.Addr().As16(), address.As16(), endpoint
	for _, part := range [][]byte{n.Text[:], peer[:]} {
		for word := range slices.Chunk(part, 8) {
			hash = stir(stir(hash ^ binary.LittleEndian.Uint64(word)))
		}
	}
	binary.LittleEndian.PutUint64(a[8:], hash)
	return netip.AddrFrom16(a)
}

func stir(hash uint64) uint64 {
	hash *= 0x9e3779b97f4a7c15
	return hash ^ hash>>32
}
