package pump

import (
	"testing"
	"time"
)

// drain sends two laps of a download. The peer needs this time for each.
func (b crowdedSender) drain(lapTime time.Duration) {
	for end := b.backlog.taken + 2*fastBytes; b.backlog.taken < end; {
		b.download(1)
		time.Sleep(lapTime / (fastBytes / downloadPacketBytes))
		b.backlog.get()
		b.measureSpeed()
	}
}

func TestOnlyAFastStreamGetsALongBacklog(t *testing.T) {
	const short, long = backlogBytes / downloadPacketBytes, fastBytes / downloadPacketBytes
	for name, tt := range map[string]struct {
		lapTime      time.Duration
		messageBytes int
		want         int // packets
	}{
		"fast":                {fastTime * 9 / 10, 0, long},
		"slow":                {fastTime * 11 / 10, 0, short},
		"a message transport": {fastTime / 10, slotBytes, short},
	} {
		runBubble(t, name, func(t *testing.T) {
			b := newCrowdedSender(t)
			b.s.cfg.MaxMessageBytes = tt.messageBytes
			b.drain(tt.lapTime)
			b.download(2 * long)
			equal(t, "packets", b.backlog.bytes/downloadPacketBytes, tt.want)
		})
	}
}

func TestLongBacklogShrinksWithoutAMassDrop(t *testing.T) {
	b := newBacklog()
	b.fast = true
	for range fastBytes / large {
		b.put(ofFlow(1, large, 0))
	}
	b.fast = false
	for b.bytes > backlogBytes+large {
		b.get()
		equal(t, "drops for one packet", b.put(ofFlow(1, large, 0)), 1)
	}
}

func TestThinFlowEndsLongTurns(t *testing.T) {
	for withThinFlow, want := range map[bool]int{false: 10, true: 1} {
		b := withBulk()
		b.fast = true
		if withThinFlow {
			b.put(ofFlow(22, small, 0))
			b.get()
		}
		for range 4 { // these flows have got their deficit before
			b.get()
		}
		first := portOf(b.get())
		inARow := 1
		for inARow < 10 && portOf(b.get()) == first {
			inARow++
		}
		equal(t, "packets of a turn", inARow, want)
	}
}
