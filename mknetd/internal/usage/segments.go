package usage

import "math"

// leastSegmentBytes is TCP's default segment size.
const leastSegmentBytes = 536

// hiddenSegments returns the segments and their headers that a device has not counted between two samples, because it
// counts a GSO packet once.
//
// The kernel may cut an offered GSO packet, pass it whole, or drop it, and no counter says which. So the result is the
// offered segments, minus the counted packets, minus the lost segments. That is an estimate if the queues have
// dropped or kept packets of different sizes.
func hiddenSegments(before, after *ledger) count {
	joined := float64(after.Joined.Segments) - float64(before.Joined.Segments)
	if joined <= 0 {
		return count{}
	}
	headerBytes := float64(after.Joined.HeaderBytes-before.Joined.HeaderBytes) / joined
	segmentBytes := float64(after.Joined.PayloadBytes-before.Joined.PayloadBytes) / joined
	offered := after.Offered.Minus(before.Offered)
	delivered := after.Taken.Minus(before.Taken)
	payload := func(c count) float64 { return float64(c.Bytes) - float64(c.Packets)*headerBytes }

	lost := (payload(offered) - payload(delivered)) / segmentBytes // below 0 if a queue has become shorter
	most := joined
	if drops := after.queueDrops() - before.queueDrops(); drops > 0 {
		lost = max(lost, float64(drops))
		most = min(most, float64(delivered.Bytes)/leastSegmentBytes) // so a flood cannot run up a bill
	}
	hidden := float64(offered.Packets) + joined - float64(delivered.Packets) - lost
	hidden = math.Round(max(min(hidden, most, float64(delivered.Bytes)/segmentBytes), 0))
	return count{Packets: uint64(hidden), Bytes: uint64(hidden * headerBytes)}
}
