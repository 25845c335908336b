package main

import (
	"path/filepath"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestWayOutIsMeasured(t *testing.T) {
	suite.Slow(t)
	netlab.Clean(t)
	netlab.Program(t, "mk-cni")
	netlab.Program(t, "ptp")
	bin := filepath.Dir(netlab.Program(t, "mknetd"))
	figures, err := benchPods(options{rounds: 1, window: 200 * time.Millisecond, only: []string{wayOut}, bin: bin})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{mknet, listed, named} {
		for _, c := range wayOutColumns {
			name := wayOut + "." + kind + "." + c.Measure + "/" + ptp
			if f, ok := figures.Find(name); !ok || f.Value < 0.1 || f.Value > 10 {
				t.Errorf("%s: %+v, want 0.1 to 10 times ptp's CPU time", name, f)
			}
		}
	}
}
