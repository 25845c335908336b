package transport

import "mknet/spec/pump"

// Limits of the multikernel transport. Each kernel receives through one ring without flow
// control. The window of one session fits that ring. All children share the host's ring, so
// several of them can fill it, and then they wait.
const (
	multikernelMessageBytes = 4028 // a slot of 4 KiB without the kernel's headers
	multikernelSlots        = 63
)

// MessageBytes is the size of the largest message of a connection; 0 for a stream.
func MessageBytes(multikernel bool) int {
	if multikernel {
		return multikernelMessageBytes
	}
	return 0
}

// Lanes returns the number of lanes of a session. able is how many both kernels can steer
// to. The multikernel transport has one lane: half of its ring would have room for only 4
// messages beside two largest frames.
func Lanes(able int, multikernel bool) int {
	if multikernel {
		return 1
	}
	return min(able, pump.MaxLanes)
}

// Windows returns the credit that one end grants the other, one window for each lane.
func Windows(lanes int, multikernel bool) []pump.Window {
	if multikernel {
		return []pump.Window{pump.RingWindow(multikernelSlots, multikernelMessageBytes)}
	}
	return append([]pump.Window(nil), []pump.Window{pump.BulkWindow, pump.LatencyWindow}[:lanes]...)
}
