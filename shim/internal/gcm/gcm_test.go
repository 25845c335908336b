package gcm

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// On a CPU without VAES, these tests compare crypto/cipher with itself.

func standard(t testing.TB, key *[32]byte) cipher.AEAD {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		t.Fatal(err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	return aead
}

func random(r *rand.ChaCha8, n int) []byte {
	b := make([]byte, n)
	_, _ = r.Read(b)
	return b
}

// compare seals and opens one message with a new key, into new memory and in place, and
// changes one bit of each input.
func compare(t *testing.T, r *rand.ChaCha8, text, additional []byte) {
	key, nonce := (*[32]byte)(random(r, 32)), random(r, 12)
	ours, want := New(key), standard(t, key).Seal([]byte("head"), nonce, text, additional)
	what := fmt.Sprintf("key %x, %d and %d bytes", key, len(text), len(additional))

	buffer := append(append(make([]byte, 0, len(want)), "head"...), text...)
	if !bytes.Equal(ours.Seal([]byte("head"), nonce, text, additional), want) ||
		!bytes.Equal(ours.Seal(buffer[:4], nonce, buffer[4:], additional), want) {
		t.Fatalf("%s: Seal differs from crypto/cipher", what)
	}
	sealed := buffer[4:len(want)]
	for _, input := range [][]byte{nonce, additional, sealed[:len(text)], sealed[len(text):]} {
		if len(input) == 0 {
			continue
		}
		bit := r.Uint64() % uint64(8*len(input))
		input[bit/8] ^= 1 << (bit % 8)
		if got, err := ours.Open(nil, nonce, sealed, additional); err == nil || got != nil {
			t.Fatalf("%s: opens with bit %d of %d changed", what, bit, 8*len(input))
		}
		input[bit/8] ^= 1 << (bit % 8)
	}
	for _, dst := range [][]byte{nil, sealed[:0]} {
		if got, err := ours.Open(dst, nonce, sealed, additional); err != nil || !bytes.Equal(got, text) {
			t.Fatalf("%s: Open gives another text, error %v", what, err)
		}
	}
}

func TestEqualsTheStandardLibrary(t *testing.T) {
	r := rand.NewChaCha8([32]byte{})
	for n := range 3000 {
		compare(t, r, random(r, n), random(r, n%600))
	}
	// The counter carries into its second and third byte.
	for _, n := range []int{4064, 4065, 65535, 327_694, 1<<20 + 17} {
		compare(t, r, random(r, n), random(r, 5))
		compare(t, r, bytes.Repeat([]byte{0xff}, n), nil)
	}
}

func FuzzEqualsTheStandardLibrary(f *testing.F) {
	f.Add(uint16(4096), []byte("pattern"), []byte("header"))
	f.Fuzz(func(t *testing.T, n uint16, pattern, additional []byte) {
		var seed [32]byte
		copy(seed[:], pattern)
		text := bytes.Repeat(append(slices.Clone(pattern), 0), int(n)/(len(pattern)+1)+1)[:n]
		compare(t, rand.NewChaCha8(seed), text, slices.Clone(additional))
	})
}

// Assembly has no bounds checks, so the messages touch pages that end the test.
func TestStaysInItsBuffer(t *testing.T) {
	page := unix.Getpagesize()
	memory, err := unix.Mmap(-1, 0, 3*page, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(memory) }()
	usable := memory[page : 2*page : 2*page]
	if err := unix.Mprotect(usable, unix.PROT_READ|unix.PROT_WRITE); err != nil {
		t.Fatal(err)
	}
	aead, nonce := New(new([32]byte)), make([]byte, 12)
	for n := 3000; n < 3300; n++ {
		for _, b := range [][]byte{usable[:n], usable[page-n:]} {
			sealed := aead.Seal(nil, nonce, b, b)
			if _, err := aead.Open(b[:0], nonce, sealed, make([]byte, n)); err != nil || bytes.Count(usable, []byte{0}) != page {
				t.Fatalf("%d bytes: wrote outside the message, or %v", n, err)
			}
		}
	}
}

func TestInPlaceAllocatesNothing(t *testing.T) {
	aead, nonce, b := New(new([32]byte)), make([]byte, 12), make([]byte, 10_000+16)
	allocations := testing.AllocsPerRun(10, func() {
		if _, err := aead.Open(b[:0], nonce, aead.Seal(b[:0], nonce, b[:10_000], nonce), nonce); err != nil {
			t.Fatal(err)
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations for a message", allocations)
	}
}

func BenchmarkSeal(b *testing.B) {
	key, nonce := new([32]byte), make([]byte, 12)
	for _, n := range []int{2048, 8 << 10, 256 << 10} {
		for name, aead := range map[string]cipher.AEAD{"ours": New(key), "standard": standard(b, key)} {
			b.Run(fmt.Sprint(n, "/", name), func(b *testing.B) {
				text := make([]byte, n, n+16)
				b.SetBytes(int64(n))
				for b.Loop() {
					aead.Seal(text[:0], nonce, text, nonce[:5])
				}
			})
		}
	}
}
