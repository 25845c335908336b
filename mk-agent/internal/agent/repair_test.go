package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"mknet/mk-agent/internal/link"
)

func TestConflict(t *testing.T) {
	outage := link.Repairs{Changes: []string{"up"}, Outage: true}
	for _, tt := range []struct {
		name      string
		repairs   link.Repairs
		holds     time.Duration // how long each repair lasts
		wantDelay time.Duration
		wantFault bool
	}{
		{"damage now and then", outage, 3 * time.Second, repairDelay, false},
		{"events without damage", link.Repairs{}, 0, repairDelay, false},
		{"a manager of the MTU", link.Repairs{Changes: []string{"mtu"}}, 0, maxRepairDelay, false},
		{"a manager of the link", outage, 0, maxRepairDelay, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c conflict
			var err error
			for range 100 {
				time.Sleep(tt.holds + c.delay())
				err = c.record(tt.repairs, time.Now())
			}
			refused := c.refusal(time.Now()) != nil
			if c.delay() != tt.wantDelay || (err != nil) != tt.wantFault || refused != tt.wantFault {
				t.Errorf("%s: delay %s, %v, refused %t; want %s, fault %t",
					tt.name, c.delay(), err, refused, tt.wantDelay, tt.wantFault)
			}
			if err := c.refusal(time.Now().Add(faultHold)); err != nil {
				t.Errorf("%s: after the hold: %v", tt.name, err)
			}
		})
	}
}
