package daemon

import (
	"context"
	"net"
	"testing"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/tests/lab/netlab"
)

// Without READY=1, systemd kills mknetd when the start times out.
func TestSystemdHearsOfStartAndStop(t *testing.T) {
	cfg := newConfig(t)
	systemd, err := net.ListenPacket("unixgram", t.TempDir()+"/notify")
	netlab.Must(t, err)
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", systemd.LocalAddr().String())
	nextState := func() string {
		netlab.Must(t, systemd.SetReadDeadline(time.Now().Add(2*time.Minute)))
		buf := make([]byte, 256)
		n, _, err := systemd.ReadFrom(buf)
		netlab.Must(t, err)
		return string(buf[:n])
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Serve(ctx, cfg, config.Source{}, quiet) }()
	defer func() {
		stop()
		netlab.Must(t, <-ended)
		netlab.Must(t, Purge(t.Context(), cfg, quiet, true, func(string) {}))
	}()
	netlab.Contains(t, nextState(), "READY=1\n")
	stop()
	netlab.Contains(t, nextState(), "STOPPING=1")
}
