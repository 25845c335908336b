// The race detector gives each allocation of one byte a block of 16, so its heap is not that of the product.

//go:build !race

package job

import (
	"bytes"
	"runtime"
	"testing"
	"testing/synctest"
)

// fill nearly uses up a stream's window in frames of one byte, which take the most memory.
func (c *deafChild) fill(stream uint32) {
	const frames = 4096
	piece := bytes.Repeat(dataFrame(0, stream, "x"), frames)
	for range streamWindow/frames - 1 {
		c.send(piece)
	}
}

func heapMiB() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc >> 20)
}

func TestDeafChildTakesBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := heapMiB()
		c := afterManyRequests(t)
		for stream := uint32(1); stream <= connectionStream+2*kinds; stream += 2 {
			c.fill(stream)
		}
		for own := range uint32(maxAgentStreams + 1) { // the backlog, and the one that the host has taken
			c.send(dataFrame(muxSYN, 2+2*own, ""))
			c.fill(2 + 2*own)
			c.send(dataFrame(muxRST, 2+2*own, ""))
		}
		const limitMiB = 130 + 7 // SECURITY.md, with one connection
		kept := heapMiB() - before
		t.Logf("the host keeps %d MiB", kept)
		if kept > limitMiB {
			t.Errorf("want at most %d MiB", limitMiB)
		}
		c.host.Close() // synctest fails if this waits, or leaves a goroutine
	})
}
