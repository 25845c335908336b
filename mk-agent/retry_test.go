package main

import (
	"log/slog"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"mknet/shim/transport"
	"mknet/tests/lab/netlab"
)

// A missing directory stands for the missing driver.
func TestAgentWaitsForItsTransport(t *testing.T) {
	dir := t.TempDir() + "/late"
	address, err := transport.Parse("unix://" + dir + "/s")
	netlab.Must(t, err)
	log := slog.New(slog.DiscardHandler)
	synctest.Test(t, func(t *testing.T) {
		time.AfterFunc(bootPatience*3/2, func() { netlab.Must(t, os.Mkdir(dir, 0o700)) })
		if _, err := listenWhenPossible(t.Context(), address, transport.Options{}, log); err == nil {
			t.Fatalf("the agent has not given up after %s", bootPatience)
		}
		l, err := listenWhenPossible(t.Context(), address, transport.Options{}, log)
		netlab.Must(t, err)
		netlab.Must(t, l.Close())
	})
}

func TestAgentKnocksUntilTheHostListens(t *testing.T) {
	socket := t.TempDir() + "/s"
	synctest.Test(t, func(t *testing.T) {
		done := make(chan error, 1)
		go func() { done <- knock(t.Context(), "unix://"+socket) }()
		time.Sleep(time.Minute)
		if len(done) > 0 {
			t.Fatalf("the agent has given up: %v", <-done)
		}
		l, err := net.Listen("unix", socket)
		netlab.Must(t, err)
		defer l.Close()
		netlab.Must(t, <-done)
	})
}
