// Package beat lets mknetd's regular jobs wake up together. For an idle mknetd, waking up
// costs more than the jobs do.
package beat

import "time"

var start = time.Now()

// Next is like time.After, but ends at the next multiple of period since the process's start.
func Next(period time.Duration) <-chan time.Time {
	return time.After(period - time.Since(start)%period)
}
