package clock

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// child is a clock that drifts against that of synctest.
type child struct {
	lead, slew time.Duration
	driftPPM   time.Duration
	backSteps  int
	setByJob   bool
}

func (c *child) Now() time.Time    { return time.Now().Add(c.lead) }
func (c *child) SetByOthers() bool { return c.setByJob }

func (c *child) Step(by time.Duration) error {
	if by < 0 {
		c.backSteps++
	}
	c.lead += by
	return nil
}

func (c *child) Slew(by time.Duration) error {
	c.slew = max(by, -maxSlew)
	return nil
}

func (c *child) run(d time.Duration) {
	time.Sleep(d)
	slewed := max(c.slew, -d/2000)
	c.slew -= slewed
	c.lead += d*c.driftPPM/1e6 + slewed
}

// host answers with random delays for six hours. An event comes after the first hour, with a hint.
type host struct {
	child    *child
	maxDelay time.Duration
	event    func(*child)
	random   *rand.Rand
	began    time.Time

	lowestLead time.Duration
	waits      int
}

func (h *host) Now() (time.Time, error) {
	h.child.run(time.Duration(h.random.Int64N(int64(h.maxDelay))))
	defer h.child.run(time.Duration(h.random.Int64N(int64(h.maxDelay))))
	return time.Now(), nil
}

func (h *host) Wait(pause time.Duration) bool {
	h.waits++
	h.child.run(pause)
	h.lowestLead = min(h.lowestLead, h.child.lead)
	if h.event != nil && time.Since(h.began) > time.Hour {
		h.event(h.child)
		h.event = nil
	}
	return time.Since(h.began) < 6*time.Hour
}

func (h *host) play(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h.began = time.Now()
		h.random = rand.New(rand.NewPCG(1, 2))
		if err := Set(h.child, h); err != nil {
			t.Fatal(err)
		}
		h.child.backSteps = 0
		h.lowestLead = h.child.lead
		if err := Follow(h.child, h); err != nil {
			t.Fatal(err)
		}
	})
}

func TestClockIsNeverBehindAndStaysClose(t *testing.T) {
	const quick, busy = 2 * time.Millisecond, 800 * time.Millisecond
	jump := func(by time.Duration) func(*child) { return func(c *child) { c.lead += by } }
	for _, c := range []struct {
		name     string
		child    child
		maxDelay time.Duration
		event    func(*child)
		maxWaits int
	}{
		{"years behind", child{lead: -1e5 * time.Hour}, quick, nil, 200},
		{"years ahead", child{lead: 1e5 * time.Hour}, quick, nil, 200},
		{"busy host", child{driftPPM: -50}, busy, nil, 400},
		{"slow crystal", child{driftPPM: -100}, quick, nil, 200},
		{"fast crystal", child{driftPPM: 300}, quick, nil, 200},
		{"wrong calibration", child{driftPPM: -10000}, quick, nil, 12000},
		{"paused VM", child{}, quick, jump(-time.Hour), 200},
		{"host steps back", child{}, quick, jump(5 * time.Second), 200},
	} {
		h := &host{child: &c.child, maxDelay: c.maxDelay, event: c.event}
		h.play(t)
		isClose := c.child.lead < 200*time.Millisecond+c.maxDelay
		if h.lowestLead < 0 || !isClose || c.child.backSteps > 0 || h.waits > c.maxWaits {
			t.Errorf("%s: lowest lead %s, last lead %s, %d steps back, %d measurements",
				c.name, h.lowestLead, c.child.lead, c.child.backSteps, h.waits)
		}
	}
}

func TestJobKeepsTheTimeThatItSets(t *testing.T) {
	h := &host{child: &child{}, maxDelay: time.Millisecond}
	h.event = func(c *child) {
		c.lead = -time.Hour
		c.setByJob = true
	}
	h.play(t)
	if h.child.lead != -time.Hour {
		t.Errorf("the lead is %s", h.child.lead)
	}
}
