package engine

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/process"
	"mknet/spec/endpoint"
)

func TestEvictorKillsOnlyAShimThatHangs(t *testing.T) {
	var logged strings.Builder
	e := &evictor{log: slog.New(slog.NewTextHandler(&logged, nil))}
	cmd, stopping := sleeper(t)
	time.AfterFunc(20*time.Millisecond, func() { _ = cmd.Process.Signal(unix.SIGTERM) })
	e.finishEviction(&eviction{shim: stopping}, patience)
	if process.Lives(stopping) || logged.Len() > 0 {
		t.Errorf("the evictor did not wait for a shim that stops; log: %s", &logged)
	}
	_, hanging := sleeper(t)
	for range 2 {
		e.finishEviction(&eviction{shim: hanging}, 0)
		if process.Lives(hanging) || strings.Count(logged.String(), "shim-killed") != 1 {
			t.Errorf("want one kill of a shim that hangs; log: %s", &logged)
		}
	}
}

func TestEvictorSeesASecondChildOfTheSameProcess(t *testing.T) {
	st := emptyStore(t)
	e := &evictor{store: st}
	shim := endpoint.Process{PID: 7, StartTime: 1}
	ep := addRecord(t, st, attached(shim))
	addRecord(t, st, attached(endpoint.Process{PID: 7, StartTime: 2}))
	addRecord(t, st, endpoint.Endpoint{})
	if e.carriesAnother(shim, ep.Generation) {
		t.Error("its own child, or that of another process, counts")
	}
	addRecord(t, st, attached(shim))
	if !e.carriesAnother(shim, ep.Generation) {
		t.Error("its second child does not count")
	}
}
