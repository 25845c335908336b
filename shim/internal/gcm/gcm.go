// Package gcm is AES-256-GCM for the pump's batches. Its output is that of crypto/cipher.
//
// Go's code takes one block for each instruction, and is then the largest cost of a sealed
// session. On a CPU with AVX-512 and VAES this package takes four. Short messages and other
// CPUs use crypto/cipher; GODEBUG=fips140=on does so everywhere. Delete this package when Go
// uses these instructions itself: BenchmarkSeal compares the two.
package gcm

import (
	"crypto/aes"
	"crypto/cipher"
)

// New returns the cipher for a key. Its nonce has 12 bytes and its tag 16.
func New(key *[32]byte) cipher.AEAD {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		panic(err) // only for a key of another length
	}
	standard, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // only for a cipher other than AES
	}
	return accelerate(standard, key)
}
