package check

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"mknet/spec/api"
)

// plannedSessions are those of the first boot, of the shim after the kill, and of the second boot.
const plannedSessions = 3

// counterHistory follows the first endpoint's counters through all its shims and boots.
type counterHistory struct {
	last api.Counters
	err  error // of the first sample that was lower than the one before, or that could not be read
}

// sampleCounters adds a sample to the history, while the first endpoint exists.
func (c *checker) sampleCounters(ctx context.Context) {
	if c.first == nil || c.attachments[0].deleted || c.counters.err != nil {
		return
	}
	limited, cancel := c.limit(ctx, 0)
	defer cancel()
	reply, err := c.Client.Counters(limited, c.first.endpoint.Generation)
	if err != nil && api.CodeOf(err) != api.NotFound { // before the first report, all counters are zero
		c.counters.err = err
		return
	}
	if lower := reply.Counters.Below(c.counters.last); lower != "" {
		c.counters.err = fmt.Errorf("a counter has gone down: %s", lower)
	}
	c.counters.last = reply.Counters
}

// checkCounters judges the history, and demands that a stream counts in both directions.
func (c *checker) checkCounters(ctx context.Context) error {
	before := c.counters.last
	size, err := c.child.withStream(ctx, c.child.endpoint.Address, endAtOnce)
	if err != nil {
		return err
	}
	err = eventually(ctx, func() error { // a shim that cannot write its count to a file reports it later
		c.sampleCounters(context.WithoutCancel(ctx))
		received := c.counters.last.RxBytes - before.RxBytes
		sent := c.counters.last.TxBytes - before.TxBytes
		if c.counters.err == nil && min(received, sent) < uint64(size) {
			return fmt.Errorf("%d bytes have passed each way, but rxBytes has grown by %d and txBytes by %d",
				size, received, sent)
		}
		return nil
	})
	if sessions := c.counters.last.Sessions; sessions > plannedSessions {
		c.note(fmt.Sprintf("the link has needed %d sessions instead of %d, so it has broken or lost messages",
			sessions, plannedSessions))
	}
	text, _ := json.Marshal(c.counters.last) // it has only numbers and strings
	c.log.record("    counters: ", string(text))
	return cmp.Or(c.counters.err, err)
}
