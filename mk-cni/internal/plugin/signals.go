package plugin

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// slowCall is the age at which a call catches all signals. Most calls end sooner, and each
// caught signal costs 1 % of an ADD, because Go passes it between threads.
const slowCall = 20 * time.Millisecond

// signals turns signals into the end of a context. A signal that is not caught yet kills the
// process, as SIGKILL does.
type signals struct {
	// ctx returns the context as soon as it catches SIGTERM, which is how a program ends a call.
	ctx func() context.Context
	// catchAll adds the signals of a terminal. Call it before you start another program.
	catchAll func()
}

// catchSignals returns at once. Go starts threads to catch a signal, so that happens beside
// other work.
func catchSignals() signals {
	ctx, cancel := context.WithCancel(context.Background())
	ending := make(chan os.Signal, 1)
	terminable := sync.OnceValue(func() context.Context {
		// If the caller has gone away, SIGPIPE must not end mk-cni: the write fails, and the
		// ADD is rolled back.
		signal.Ignore(syscall.SIGPIPE)
		signal.Notify(ending, syscall.SIGTERM)
		return ctx
	})
	all := sync.OnceFunc(func() {
		terminable()
		signal.Notify(ending, syscall.SIGINT, syscall.SIGHUP)
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // another program would inherit that it is ignored
	})
	time.AfterFunc(slowCall, all)
	go func() {
		terminable()
		<-ending
		cancel()
	}()
	return signals{terminable, all}
}
