package pump

import (
	"math/bits"
	"sync"

	wire "mknet/spec/pump"
)

// held is a packet in a backlog, as the TUN gave it.
type held struct {
	bytes  []byte
	next   *held
	size   int // index in spare
	weight int // in its backlog
}

// spare has free packets of 256 bytes, 512 bytes and so on. The last ones have room for any
// packet. An idle pump gives them back to the garbage collector.
var spare [9]sync.Pool

const (
	smallestHeldBytes = 256
	largestHeldBytes  = wire.VnetHeaderBytes + wire.MaxPacketBytes
)

// sizeOf returns the index in spare for a packet of n bytes.
func sizeOf(n int) int { return min(bits.Len(uint((n-1)/smallestHeldBytes)), len(spare)-1) }

// hold returns a packet of n undefined bytes.
func hold(n int) *held {
	size := sizeOf(n)
	p, ok := spare[size].Get().(*held)
	if !ok {
		room := smallestHeldBytes << size
		if size == len(spare)-1 {
			room = largestHeldBytes
		}
		p = &held{bytes: make([]byte, room), size: size}
	}
	p.bytes = p.bytes[:n]
	return p
}

func (p *held) release() { spare[p.size].Put(p) }

// cut returns the first n bytes of p, in at most twice as much memory. It takes p.
func (p *held) cut(n int) *held {
	if p.bytes = p.bytes[:n]; sizeOf(n) == p.size {
		return p
	}
	small := hold(n)
	copy(small.bytes, p.bytes)
	p.release()
	return small
}
