package policymodel

import (
	"encoding/binary"
	"math/bits"

	"mknet/spec/policy"
)

// Lookup finds the deciding rule in a compiled table, step by step like the eBPF programs
// (mknetd/internal/kernel/datapath/bpf/classifier.h). class is the class of the peer, 0: none. The
// rule is -1 if none matches.
func Lookup(table []byte, peer uint32, proto uint8, port uint16, class uint32) (rule int, action policy.Action) {
	var words, intervals, classes int
	for _, size := range [][3]int{{1, 256, 256}, {4, 1024, 1024}, {16, 4096, 65536}} {
		if w, i, c := size[0], size[1], size[2]; 16*w+8+32*i+8*c+8*w*i == len(table) {
			words, intervals, classes = w, i, c
		}
	}
	u32 := func(at int) uint32 { return binary.LittleEndian.Uint32(table[at:]) }
	u64 := func(at int) uint64 { return binary.LittleEndian.Uint64(table[at:]) }
	starts := 16*words + 8
	sets := starts + 8*intervals + 4*classes
	rows := sets + 8*intervals + 4*classes
	// row returns the bitmap of the last interval that begins at or below the key.
	row := func(kind int, key uint32) (at int, occupied uint32, start uint32) {
		i := 0
		for i+1 < []int{intervals, intervals, classes}[kind] && u32(starts+4*(kind*intervals+i+1)) <= key {
			i++
		}
		set := u32(sets + 4*(kind*intervals+i))
		return rows + 8*words*int(set&0xffff), set >> 16, u32(starts + 4*(kind*intervals+i))
	}
	byAddress, some, _ := row(0, peer)
	byPort, ports, _ := row(1, uint32(proto)<<16|uint32(port))
	byClass, named, start := row(2, class)
	if start != class || class == 0 {
		byClass, named = rows, 0
	}
	actions := []policy.Action{policy.Deny, policy.Allow, policy.Pass}
	for w := range words {
		if (some|named)&ports>>w&1 == 0 {
			continue
		}
		if x := (u64(byAddress+8*w) | u64(byClass+8*w)) & u64(byPort+8*w); x != 0 {
			i := bits.TrailingZeros64(x)
			return 64*w + i, actions[u64(8*w)>>i&1|u64(8*(words+w))>>i&1<<1]
		}
	}
	return -1, actions[u32(16*words)]
}
