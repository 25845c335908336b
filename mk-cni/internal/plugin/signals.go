package plugin

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// catchSignals begins to catch signals. Go starts three threads for that, so it happens beside
// other work. The returned function waits for it, and returns a context that a signal ends.
// An earlier signal kills the process, which has not asked mknetd or an IPAM plugin by then.
func catchSignals() func() context.Context {
	caught := sync.OnceValue(func() context.Context {
		// If the caller has gone away, SIGPIPE must not end mk-cni: the write fails, and the
		// ADD is rolled back. Do not ignore the signal, because an IPAM plugin would inherit
		// that.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
		// The process ends anyway, and stopping would take 4 % of its CPU time.
		ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
		return ctx
	})

	go caught()
	return caught
}
