package resolver

import (
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/system/filewatch"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// countedListener counts the monitor's calls.
type countedListener struct {
	net.Listener
	hangsUp bool // as release 0.7 does
	calls   atomic.Int64
	called  wakeup.Signal
}

func (l *countedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && l.hangsUp {
		conn.Close()
	}
	l.calls.Add(1)
	l.called.Send()
	return conn, err
}

func TestMonitorEndsTheRedirectOfEachKilledResolver(t *testing.T) {
	suite.Root(t)
	const interval = 5 * time.Millisecond
	m := Monitor{Control: "/run/monitored.sock"}
	files := filewatch.New()
	t.Cleanup(files.Close)
	var work sync.WaitGroup
	t.Cleanup(work.Wait)
	ended := wakeup.NewSignal()
	work.Go(func() {
		m.watch(t.Context(), files, interval, func() error {
			ended.Send()
			return nil
		})
	})
	await := func(signal wakeup.Signal, what string) {
		t.Helper()
		select {
		case <-signal:
		case <-time.After(20 * time.Second): // before the watcher signals without an event
			t.Fatalf("the monitor has missed %s", what)
		}
	}
	await(ended, "that no resolver runs")
	for _, isOld := range []bool{false, true, false} {
		socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: m.Control + ".new"})
		netlab.Must(t, err)
		t.Cleanup(func() { socket.Close() })
		netlab.Must(t, os.Rename(m.Control+".new", m.Control)) // so the file stays, as after a kill
		listener := &countedListener{Listener: socket, hangsUp: isOld, called: wakeup.NewSignal()}
		work.Go(func() { new(parent).serveControl(listener) })
		await(listener.called, "a start")
		ended.Clear()
		time.Sleep(20 * interval)
		if calls := listener.calls.Load(); len(ended) > 0 || !isOld && calls > 2 {
			t.Errorf("a live resolver got %d calls, and %d ends of its redirect", calls, len(ended))
		}
		socket.Close()
		await(ended, "a kill")
	}
}
