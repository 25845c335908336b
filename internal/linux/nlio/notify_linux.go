package nlio

import (
	"context"
	"time"

	"mknet/internal/wakeup"
)

// notifyPause is the pause before Notify subscribes again.
const notifyPause = 250 * time.Millisecond

// Notify sends due for each report, and whenever it may have missed one, until ctx ends. So the caller's loop polls
// while the subscription fails.
func Notify(ctx context.Context, g Groups, due wakeup.Signal) {
	for {
		if r, err := Subscribe(g); err == nil {
			stop := context.AfterFunc(ctx, r.Close)
			due.Send()
			_ = r.Until(func(uint16, []byte) bool { // it always returns an error
				due.Send()
				return false
			})
			stop()
			r.Close()
		}
		due.Send()
		if !wakeup.Sleep(ctx, notifyPause) {
			return
		}
	}
}
