package gcm

import (
	"crypto/cipher"
	"crypto/fips140"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"

	"golang.org/x/sys/cpu"
)

const (
	blockBytes = 16
	nonceBytes = 12
	chunkBytes = 16 * blockBytes // one turn of the loops in assembly

	minBytes = 2048    // crypto/cipher is as fast for shorter messages
	maxBytes = 1 << 24 // the scheduler cannot preempt assembly
)

type (
	block [blockBytes]byte
	chunk [chunkBytes]byte
)

var errOpen = errors.New("gcm: message authentication failed")

// The loops handle only the whole chunks of src, and dst must be as long. They have no branch
// and no address that depends on a key or on the data.

// xorCounter encrypts src with the key stream from counter on, and advances counter.
//
//go:noescape
func xorCounter(keys *[60]uint32, counter *block, dst, src []byte)

// hashChunks adds src to sum, a GHASH with its bytes reversed.
//
//go:noescape
func hashChunks(powers *[16]block, sum *block, src []byte)

// subWord applies the S-box to each byte.
func subWord(w uint32) uint32

// wide follows NIST SP 800-38D. It computes GHASH by POLYVAL, as in RFC 8452 appendix A.
type wide struct {
	cipher.AEAD
	keys   [60]uint32 // 15 round keys
	powers [16]block  // of the hash key, the 16th first
}

func accelerate(standard cipher.AEAD, key *[32]byte) cipher.AEAD {
	x := &cpu.X86
	if !x.HasAES || !x.HasAVX512BW || !x.HasAVX512VL || !x.HasAVX512VAES || !x.HasAVX512VPCLMULQDQ || fips140.Enabled() {
		return standard
	}
	w := &wide{AEAD: standard}
	w.expandKey(key)
	w.makePowers()
	return w
}

// expandKey is FIPS 197 section 5.2, with little-endian words.
func (w *wide) expandKey(key *[32]byte) {
	for i := range 8 {
		w.keys[i] = binary.LittleEndian.Uint32(key[4*i:])
	}
	for i := 8; i < len(w.keys); i++ {
		t := w.keys[i-1]
		switch i % 8 {
		case 0:
			t = subWord(bits.RotateLeft32(t, -8)) ^ 1<<(i/8-1)
		case 4:
			t = subWord(t)
		}
		w.keys[i] = w.keys[i-8] ^ t
	}
}

func (w *wide) makePowers() {
	h := w.encryptBlock(block{})
	// The hash key is ByteReverse(h) times x, in the field of POLYVAL.
	high, low := binary.BigEndian.Uint64(h[:]), binary.BigEndian.Uint64(h[8:])
	carry := high >> 63
	binary.LittleEndian.PutUint64(w.powers[15][:], low<<1^carry)
	binary.LittleEndian.PutUint64(w.powers[15][8:], (high<<1|low>>63)^(-carry&(0xc2<<56)))
	for i := 14; i >= 0; i-- {
		next := w.powers[i+1]
		w.hashShort(&next, make([]byte, blockBytes)) // one block needs only the first power
		w.powers[i] = next
	}
}

func (w *wide) encryptBlock(b block) block {
	var stream chunk
	xorCounter(&w.keys, &b, stream[:], stream[:])
	return block(stream[:])
}

// hashShort adds less than a chunk to sum, padded to whole blocks. Zeros before the first
// block do not change a hash that starts at zero, so the old sum goes into that block.
func (w *wide) hashShort(sum *block, b []byte) {
	if len(b) == 0 {
		return
	}
	var c chunk
	padded := c[(chunkBytes-len(b))&^(blockBytes-1):]
	copy(padded, b)
	slices.Reverse(sum[:])
	subtle.XORBytes(padded, padded[:blockBytes], sum[:])
	*sum = block{}
	hashChunks(&w.powers, sum, c[:])
}

func (w *wide) tag(nonce, ciphertext, additional []byte) (sum block) {
	var lengths block
	binary.BigEndian.PutUint64(lengths[:], 8*uint64(len(additional)))
	binary.BigEndian.PutUint64(lengths[8:], 8*uint64(len(ciphertext)))
	for _, b := range [...][]byte{additional, ciphertext, lengths[:]} {
		hashChunks(&w.powers, &sum, b)
		w.hashShort(&sum, b[len(b)&^(chunkBytes-1):])
	}
	slices.Reverse(sum[:])
	mask := w.encryptBlock(counterBlock(nonce, 1))
	subtle.XORBytes(sum[:], sum[:], mask[:])
	return sum
}

func counterBlock(nonce []byte, n uint32) (b block) {
	copy(b[:], nonce)
	binary.BigEndian.PutUint32(b[nonceBytes:], n)
	return b
}

// crypt appends src to dst, encrypted or decrypted.
func (w *wide) crypt(dst, nonce, src []byte) []byte {
	all := slices.Grow(dst, len(src))[:len(dst)+len(src)]
	out, whole := all[len(dst):], len(src)&^(chunkBytes-1)
	counter := counterBlock(nonce, 2)
	xorCounter(&w.keys, &counter, out, src)
	var rest chunk
	copy(rest[:], src[whole:])
	xorCounter(&w.keys, &counter, rest[:], rest[:])
	copy(out[whole:], rest[:])
	return all
}

// suits leaves a wrong nonce to crypto/cipher too, which refuses it.
func suits(nonce []byte, textBytes int) bool {
	return len(nonce) == nonceBytes && textBytes >= minBytes && textBytes <= maxBytes
}

func (w *wide) Seal(dst, nonce, plaintext, additional []byte) []byte {
	if !suits(nonce, len(plaintext)) {
		return w.AEAD.Seal(dst, nonce, plaintext, additional)
	}
	out := w.crypt(dst, nonce, plaintext)
	tag := w.tag(nonce, out[len(dst):], additional)
	return append(out, tag[:]...)
}

// Open decrypts nothing before the tag has matched.
func (w *wide) Open(dst, nonce, sealed, additional []byte) ([]byte, error) {
	n := len(sealed) - blockBytes
	if !suits(nonce, n) {
		return w.AEAD.Open(dst, nonce, sealed, additional)
	}
	if tag := w.tag(nonce, sealed[:n], additional); subtle.ConstantTimeCompare(tag[:], sealed[n:]) != 1 {
		return nil, errOpen
	}
	return w.crypt(dst, nonce, sealed[:n]), nil
}
