package inetsum

import (
	"bytes"
	"testing"
)

// slowAdd adds one byte at a time.
func slowAdd(earlier uint16, b []byte) uint16 {
	sum := uint32(earlier)
	for i, v := range b {
		sum += uint32(v) << (8 * (1 - i%2))
		sum = sum>>16 + sum&0xffff
	}
	return uint16(sum)
}

func TestExampleOfTheRFC(t *testing.T) {
	if got := Add(0, []byte{0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7}); got != 0xddf2 {
		t.Errorf("got %04x, want ddf2", got)
	}
}

func FuzzAdd(f *testing.F) {
	for n := range 100 {
		f.Add(uint16(n), bytes.Repeat([]byte{0xff}, n))
		f.Add(uint16(0xffff), bytes.Repeat([]byte{0xfe, 0x01, 0x80}, n))
	}
	f.Fuzz(func(t *testing.T, earlier uint16, b []byte) {
		want := slowAdd(earlier, b)
		if got := Add(earlier, b); got != want {
			t.Errorf("%04x and %x: got %04x, want %04x", earlier, b, got, want)
		}
	})
}
