// Package clock keeps a child's clock slightly ahead of its host's. Shared files get their times from the host, and
// make warns of each file that is newer than the child's clock.
package clock

import (
	"math"
	"time"
)

// The lead is the child's time minus the host's.
const (
	minLead    = 35 * time.Millisecond  // below it, the clock steps forward
	targetLead = 50 * time.Millisecond  // after a step
	maxLead    = 150 * time.Millisecond // above it, the clock runs slower
)

const (
	// A measurement ends with the first round trip below goodRoundTrip, or after maxRoundTrips.
	goodRoundTrip = 50 * time.Millisecond
	maxRoundTrips = 5

	// The pause between measurements doubles while the clock keeps its lead.
	minPause = time.Second
	maxPause = 2 * time.Minute
)

// Host is the clock to follow, see job.HostClock.
type Host interface {
	Now() (time.Time, error)
	Wait(pause time.Duration) bool
}

// Local is the clock to adjust, see Kernel.
type Local interface {
	Now() time.Time
	Step(by time.Duration) error
	Slew(by time.Duration) error
	SetByOthers() bool
}

// Set steps the clock in either direction. Call it before the job starts.
func Set(local Local, host Host) error {
	lead, err := measureLead(local, host)
	if err != nil {
		return err
	}
	return local.Step(targetLead - lead)
}

// Follow corrects the clock after Set, and never steps it backwards. It returns when the host has gone, or when
// another process has set the clock: a job that tests an expiry date must keep its time.
func Follow(local Local, host Host) error {
	lastLead := targetLead
	measured := time.Now()
	for pause := minPause; host.Wait(pause); {
		lead, err := measureLead(local, host)
		if err != nil || local.SetByOthers() {
			return nil
		}
		lost := lastLead - lead
		lastLead, err = correct(local, lead)
		if err != nil {
			return err
		}
		pause = nextPause(pause, time.Since(measured), lost, lastLead)
		measured = time.Now()
	}
	return nil
}

// measureLead returns a lower bound of the lead. The host reads its clock after we have read ours, so a delay can
// only make the result smaller.
func measureLead(local Local, host Host) (time.Duration, error) {
	best := time.Duration(math.MinInt64)
	for range maxRoundTrips {
		asked := local.Now()
		answer, err := host.Now()
		if err != nil {
			return 0, err
		}
		lead := asked.Sub(answer)
		roundTrip := local.Now().Sub(asked)
		if roundTrip < goodRoundTrip {
			return lead, nil
		}
		if lead > best || lead+roundTrip < best { // in the second case, a clock has jumped since the best answer
			best = lead
		}
	}
	return best, nil
}

// correct adjusts a clock that has this lead, and returns its new lead.
func correct(local Local, lead time.Duration) (time.Duration, error) {
	if err := local.Slew(min(maxLead-lead, 0)); err != nil {
		return 0, err
	}
	if lead >= minLead {
		return lead, nil
	}
	return targetLead, local.Step(targetLead - lead)
}

// nextPause lets a clock that has lost so much in the elapsed time lose at most half of its lead. It ignores a small
// loss between two close measurements, which is noise.
func nextPause(last, elapsed, lost, lead time.Duration) time.Duration {
	next := max(last, 2*elapsed)
	if lost > 0 && (elapsed >= minPause || lost > lead) {
		safe := float64(elapsed) * float64(lead/2) / float64(lost)
		next = time.Duration(min(float64(next), safe))
	}
	return min(max(next, minPause), maxPause)
}
