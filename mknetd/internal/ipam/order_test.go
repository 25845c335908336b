package ipam

import "testing"

func TestAddressRestsIfMknetdDiesWithoutTheRecord(t *testing.T) {
	l := newLab(t)
	restarted := &lab{dir: l.dir, now: l.now}
	released := l.take(t)
	wantCode(t, "release", l.Release(addr(released), func() error {
		restarted.open(t)
		return nil
	}), "")
	if got := restarted.take(t); got == released {
		t.Errorf("the next mknetd hands out %s at once", addr(got))
	}
}
