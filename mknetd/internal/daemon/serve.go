package daemon

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"time"

	"mknet/internal/linux/sdnotify"
	"mknet/internal/version"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/migrate"
	"mknet/mknetd/internal/restart"
)

// stopLimit is the longest time that mknetd takes to stop. The next mknetd finishes interrupted calls, as after
// a crash.
const stopLimit = 2500 * time.Millisecond

// Serve runs the daemon until ctx ends. source is the origin of cfg, for package restart. The process must exit
// after Serve, because calls may still run.
func Serve(ctx context.Context, cfg config.Config, source config.Source, log *slog.Logger) error {
	access, err := apiConfig(cfg, log)
	if err != nil {
		return err
	}
	if err := restart.Check(cfg); err != nil {
		return err
	}
	if err := migrate.Check(cfg); err != nil {
		return err
	}
	if err := restart.CheckRecords(cfg); err != nil {
		return err
	}
	toClose := new(closers)
	d, err := open(ctx, cfg, log, toClose)
	if err != nil {
		return errors.Join(err, toClose.closeAll())
	}
	front, err := d.listen(ctx, access, toClose)
	if err != nil {
		return errors.Join(unlessStopped(ctx, err), toClose.closeAll())
	}
	// This comes after listen, because a second mknetd must not overwrite the first one's note.
	if err := restart.Note(cfg, source); err != nil {
		log.Warn("the next start cannot tell whether its configuration harms running endpoints", "err", err)
	}
	if err := d.start(ctx); err != nil {
		return errors.Join(unlessStopped(ctx, err), toClose.closeAll())
	}
	toClose.add("wakeups", d.core.wakeups.Start())
	toClose.add("paths", keepPaths(d.ownPaths(ctx, front, cfg, source), log))
	front.listenForScrapes(ctx, cfg.MetricsAddress, log, toClose)
	// The eBPF loader leaves much garbage, and Go's runtime keeps free memory for later use.
	debug.FreeOSMemory()
	log.Info("serving", "socket", cfg.Socket, "version", version.Version)
	TellSystemd(log, "READY=1\nSTATUS=serving on "+cfg.Socket)

	ended := make(chan error, 1)
	go func() { // after stopLimit, the exit of the process ends it
		stopWatching := front.resolver.Watch()
		err := front.api.Serve(ctx)
		stopWatching()
		TellSystemd(log, "STOPPING=1")
		ended <- errors.Join(err, toClose.closeAll())
	}()
	return d.awaitEnd(ctx, ended, log)
}

// unlessStopped drops the error of a start that a signal has interrupted.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// listenForScrapes opens the metrics listener if it is configured. After an error mknetd runs without it, because
// endpoints do not need metrics.
func (f *frontend) listenForScrapes(ctx context.Context, address string, log *slog.Logger, toClose *closers) {
	if address == "" {
		return
	}
	listener, err := f.metrics.Listen(ctx, address, log)
	if err != nil {
		log.Error("cannot serve metrics", "err", err)
		return
	}
	toClose.addFallible("metrics", listener.Close)
	log.Info("serving metrics", "address", listener.String())
}

// awaitEnd returns the error from ended. When ctx has ended, it waits for the calls of Docker, and then for at
// most stopLimit.
func (d *daemon) awaitEnd(ctx context.Context, ended <-chan error, log *slog.Logger) error {
	tooLong := make(chan struct{})
	cancelLimit := context.AfterFunc(ctx, func() {
		log.Info("stopping")
		if d.docker != nil {
			d.docker.drain()
		}
		time.AfterFunc(stopLimit, func() { close(tooLong) })
	})
	defer cancelLimit()
	select {
	case err := <-ended:
		log.Info("ended")
		return err
	case <-tooLong:
		log.Warn("stopped with running calls, the next mknetd finishes them", "after", stopLimit.String())
		return nil
	}
}

// TellSystemd sends a state such as "READY=1". It only logs an error, because mknetd works without systemd.
func TellSystemd(log *slog.Logger, state string) {
	if err := sdnotify.Send(state); err != nil {
		log.Warn("tell systemd", "err", err)
	}
}
