package engine

import (
	"errors"
	"net"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestReportsComeFromTheShimAndNeverGoDown(t *testing.T) {
	st := emptyStore(t)
	s := &ShimReports{store: st, reported: func(endpoint.Generation, bool) {}, counted: ignoreCount}
	shim := endpoint.Process{PID: 7, StartTime: 1}
	ep := addRecord(t, st, attached(shim))
	report := func(by endpoint.Process, sessions uint64) error {
		req := api.CountersReport{Counters: api.Counters{Sessions: sessions, RxBytes: 99}}
		return s.ReportCounters(t.Context(), ep.Generation, req, by)
	}
	netlab.Must(t, report(shim, 5))
	netlab.Must(t, report(shim, 5))
	wantCode(t, "a lower total", report(shim, 4), api.FailedPrecondition)
	wantCode(t, "a reused PID", report(endpoint.Process{PID: 7, StartTime: 2}, 6), api.StaleGeneration)
	_, err := s.reportRuntime(ep.Generation, api.CountersReport{})
	wantCode(t, "a runtime", err, api.StaleGeneration)
	got, err := s.last(ep, api.Traffic{SentBytes: 7})
	if err != nil || got.Counters.Sessions != 5 || got.Counters.RxBytes != 7 {
		t.Errorf("the last report is %+v, %v; want 5 sessions, and the 7 bytes of the usage", got, err)
	}
	for range 2 {
		s.remove(ep.Generation)
		if got := s.total().Sessions; got != 5 {
			t.Errorf("the total after a DEL is %d, want 5", got)
		}
	}
	_, err = s.last(ep, api.Traffic{})
	wantCode(t, "after a DEL", err, api.NotFound)
}

func TestReportsKeepNoConnectionAfterADel(t *testing.T) {
	st := emptyStore(t)
	s := &ShimReports{store: st, reported: func(endpoint.Generation, bool) {}, counted: ignoreCount}
	shim := endpoint.Process{PID: 7}
	gen := addRecord(t, st, attached(shim)).Generation
	keep, err := s.Watch(gen, shim)
	netlab.Must(t, err)
	address := &net.UnixAddr{Name: "@" + gen.String()}
	listener, err := net.ListenUnix("unix", address)
	netlab.Must(t, err)
	defer listener.Close()
	connect := func() *net.UnixConn {
		conn, err := net.DialUnix("unix", nil, address)
		netlab.Must(t, err)
		keep(conn)
		return conn
	}
	early := connect()
	netlab.Must(t, early.SetDeadline(time.Time{})) // it is open
	_, err = st.BeginDelete(gen)
	netlab.Must(t, err)
	s.remove(gen)
	if !errors.Is(early.Close(), net.ErrClosed) {
		t.Error("the DEL left the connection open")
	}
	if !errors.Is(connect().Close(), net.ErrClosed) {
		t.Error("a connection stays open if the DEL comes between Watch and keep")
	}
}

func ignoreCount(endpoint.Generation, api.Counters, endpoint.Process) {}
