package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"mknet/internal/wakeup"
	"mknet/mk-agent/internal/link"
	data "mknet/shim/pump"
	"mknet/spec/pump"
)

const (
	// repairDelay lets a script finish its steps, such as "delete the default route, add another".
	repairDelay = 200 * time.Millisecond
	// repairAttempts is more than one, because a program may change the link during a repair.
	repairAttempts = 3
	// recheckInterval is for changes that the kernel does not announce.
	recheckInterval = time.Second
	// restFactor keeps the checks of a huge routing table below a tenth of a CPU.
	restFactor = 10
)

// keepLink repairs the link during a session. It returns nil when ctx ends, or else the reason
// for which the session must end.
func (a *Agent) keepLink(ctx context.Context, at *attachment, dev *link.Device, cfg pump.LinkConfig) error {
	watcher, err := dev.Watch()
	if err != nil {
		return localFault(err)
	}
	defer watcher.Close()
	failures := 0
	var rest time.Duration
	// The first check finds damage between the handshake and Watch.
	for wakeup.Sleep(ctx, max(at.conflict.delay(), rest)) {
		select {
		case <-watcher.Changed: // the check below sees it
		default:
		}
		begin := time.Now()
		repairs, err := dev.Repair(cfg)
		rest = restFactor * time.Since(begin)
		if len(repairs.Changes) > 0 {
			a.log.Warn("link repaired", "link", cfg.Link, "changes", strings.Join(repairs.Changes, "; "))
		}
		if err != nil || repairs.NoIPv6 != nil {
			failures++
			if failures < repairAttempts {
				continue
			}
			return giveUp(err, repairs.NoIPv6)
		}
		failures = 0
		if err := at.conflict.record(repairs, time.Now()); err != nil {
			return localFault(err)
		}
		var recheck <-chan time.Time
		if repairs.Tunnelled {
			recheck = time.After(recheckInterval)
		}
		select {
		case <-ctx.Done():
		case <-watcher.Changed:
		case <-recheck:
		}
	}
	return nil
}

// giveUp ends the session. If only IPv6 is lost, the next session tells the host so in its Ack.
func giveUp(err, noIPv6 error) error {
	if err != nil {
		return localFault(err)
	}
	return &data.StopError{Reason: pump.Reconfigure, Text: pump.Printable(noIPv6.Error())}
}

func localFault(err error) error {
	return &data.StopError{Reason: pump.LocalFault, Text: pump.Printable(err.Error())}
}

const (
	// A repair that is needed again within undoneWithin, plus our own delay, was undone.
	undoneWithin = 2 * time.Second
	// After slowAfter undone repairs in a row, each delay is twice the last, up to maxRepairDelay.
	slowAfter      = 6
	maxRepairDelay = 3 * time.Second
	// After faultAfter of them the link counts as broken, and the agent leaves it alone for faultHold.
	faultAfter = 12
	faultHold  = 10 * time.Second
)

// conflict notices a program, such as a network manager, that undoes each repair.
type conflict struct {
	undone int       // repairs in a row
	last   time.Time // of the last repair
	fault  error     // for handshakes until faultHold after last
}

func (c *conflict) delay() time.Duration {
	if time.Since(c.last) > maxRepairDelay+undoneWithin {
		return repairDelay
	}
	doublings := max(0, c.undone-slowAfter)
	return min(repairDelay<<doublings, maxRepairDelay)
}

// record counts a repair. It returns an error if the child is offline for most of the time.
func (c *conflict) record(r link.Repairs, now time.Time) error {
	if len(r.Changes) == 0 {
		return nil
	}
	if now.Sub(c.last) > c.delay()+undoneWithin {
		c.undone = 0
	}
	c.undone = min(c.undone+1, faultAfter)
	c.last = now
	if c.undone < faultAfter || !r.Outage {
		return nil
	}
	c.fault = fmt.Errorf("a program in the child undoes each repair (%s): tell its network manager to leave mkn* alone",
		strings.Join(r.Changes, "; "))
	return c.fault
}

// refusal returns the fault while it holds. After that, one more undone repair brings it back.
func (c *conflict) refusal(now time.Time) error {
	if c.fault == nil || now.Sub(c.last) < faultHold {
		return c.fault
	}
	c.fault = nil
	c.last = now
	return nil
}
