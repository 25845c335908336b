package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"time"

	"mknet/mknetd/internal/api"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/legacy/compat"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/names/resolver"
	"mknet/mknetd/internal/restart"
)

// endLimit is the longest time that mknetd takes to stop. The next mknetd finishes
// interrupted calls, as after a crash.
const endLimit = 2500 * time.Millisecond

// serve runs the daemon until ctx ends.
func (p *Program) serve(ctx context.Context, cfg config.Config, log *slog.Logger) error {
	gid, err := cfg.SocketGID()
	if err != nil {
		return err
	}
	var tcp *api.TCP
	if certificates, err := cfg.TCP.LoadTLS(); err != nil {
		return err
	} else if certificates != nil {
		tcp = &api.TCP{Address: cfg.TCP.Address, TLS: certificates}
	}
	if err := restart.Check(cfg); err != nil {
		return err
	}
	events := compat.NewEvents()
	// Open the records first: a second mknetd fails here, before it touches the socket.
	daemon, err := p.Open(ctx, cfg, slog.New(slog.NewMultiHandler(log.Handler(), events)))
	if err != nil {
		return err
	}
	names := resolver.Monitor{Pins: cfg.PinDir(), Control: resolver.ControlSocket(cfg.Socket)}
	set := metrics.New(daemon, names.Collect)
	srv, err := api.New(api.Config{
		Engine: daemon, Log: log, Socket: cfg.Socket, SocketGID: gid, TCP: tcp, Observe: set.Call, Metrics: set.Handler(),
		Compat: daemon, Events: events,
	})
	if err != nil {
		return errors.Join(err, daemon.Close())
	}
	// From now on callers can connect and wait.
	if err = srv.Listen(ctx); err == nil {
		p.noteSettings(cfg, log)
		err = daemon.Start(ctx)
	}
	if err != nil {
		if ctx.Err() != nil {
			err = nil // stopped during the start
		}
		return errors.Join(err, srv.Close(), daemon.Close())
	}
	listener := listenMetrics(ctx, cfg.MetricsAddress, set, log)
	log.Info("serving", "socket", cfg.Socket, "version", p.Version)
	tellSystemd(log, "READY=1\nSTATUS=serving on "+cfg.Socket)

	ended := make(chan error, 1)
	go func() { // outlived only by a process that exits
		stopWatching := names.Watch()
		err := srv.Serve(ctx)
		stopWatching()
		tellSystemd(log, "STOPPING=1")
		if listener != nil {
			err = errors.Join(err, listener.Close())
		}
		ended <- errors.Join(err, daemon.Close())
	}()
	tooLong := make(chan struct{})
	defer context.AfterFunc(ctx, func() {
		log.Info("stopping")
		if driver, ok := daemon.(interface{ Drain() }); ok { // unlike mk-cni, dockerd cannot repeat a call
			driver.Drain()
		}
		time.AfterFunc(endLimit, func() { close(tooLong) })
	})()
	select {
	case err := <-ended:
		log.Info("ended")
		return err
	case <-tooLong:
		log.Warn("stopped with running calls, the next mknetd finishes them", "after", endLimit.String())
		return nil
	}
}

// noteSettings comes after Listen, because a second mknetd must not overwrite the first one's note.
func (p *Program) noteSettings(cfg config.Config, log *slog.Logger) {
	if p.Note == nil {
		return
	}
	if err := p.Note(cfg, p.source); err != nil {
		log.Warn("the next start cannot tell whether its configuration harms running endpoints", "err", err)
	}
}

// listenMetrics opens the metrics listener if it is configured. After an error mknetd
// runs without it, because pods do not need metrics.
func listenMetrics(ctx context.Context, address string, set *metrics.Set, log *slog.Logger) *metrics.Listener {
	if address == "" {
		return nil
	}
	l, err := set.Listen(ctx, address, log)
	if err != nil {
		log.Error("cannot serve metrics", "err", err)
		return nil
	}
	log.Info("serving metrics", "address", l.String())
	return l
}

// notify sends a message to systemd, if systemd started mknetd (sd_notify(3)).
func notify(state string) error {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return nil
	}
	conn, err := net.Dial("unixgram", path) // net accepts '@' for an abstract address too
	if err != nil {
		return err
	}
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, err = conn.Write([]byte(state))
	return errors.Join(err, conn.Close())
}

func tellSystemd(log *slog.Logger, state string) {
	if err := notify(state); err != nil {
		log.Warn("tell systemd", "err", err)
	}
}

// ReadyWithoutRange ends systemd's wait on the first start of a cluster's node. Kubernetes
// assigns the pod range only after kubelet has started, and kubelet starts after mknetd.
func ReadyWithoutRange(log *slog.Logger) {
	tellSystemd(log, "READY=1\nSTATUS=waiting for the pod range")
}
