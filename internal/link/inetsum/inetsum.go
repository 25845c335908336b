// Package inetsum calculates the internet checksum of RFC 1071.
package inetsum

import (
	"encoding/binary"
	"math/bits"
)

// Good is the sum of bytes that include their own correct checksum.
const Good = 0xffff

// Add returns the one's complement sum of an earlier sum and the 16-bit words of b. A checksum is the
// complement of that sum. Only the last of several parts may have an odd length.
func Add(earlier uint16, b []byte) uint16 {
	sum := uint64(earlier)
	var carry uint64
	for ; len(b) >= 32; b = b[32:] {
		sum, carry = bits.Add64(sum, binary.BigEndian.Uint64(b), 0)
		sum, carry = bits.Add64(sum, binary.BigEndian.Uint64(b[8:]), carry)
		sum, carry = bits.Add64(sum, binary.BigEndian.Uint64(b[16:]), carry)
		sum, carry = bits.Add64(sum, binary.BigEndian.Uint64(b[24:]), carry)
		sum, carry = bits.Add64(sum, 0, carry)
		sum += carry
	}
	sum = sum>>32 + sum&0xffffffff
	for ; len(b) >= 2; b = b[2:] {
		sum += uint64(binary.BigEndian.Uint16(b))
	}
	if len(b) == 1 {
		sum += uint64(b[0]) << 8
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return uint16(sum)
}
