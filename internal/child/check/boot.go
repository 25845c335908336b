package check

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"mknet/internal/child"
	"mknet/internal/child/probe"
	"mknet/internal/linux/netns"
	"mknet/spec/endpoint"
)

// agentUsageStatus is the status of an mk-agent that does not know its arguments.
const agentUsageStatus = 2

// errNoReply ends the talk with a probe for good.
var errNoReply = errors.New("the job in the child does not reply")

// boot is one boot of a child that runs the probe.
type boot struct {
	endpoint endpoint.Endpoint
	hello    probe.Hello
	took     time.Duration // from the launcher's start to hello
	lost     bool          // a step has failed with its end

	stdio   net.Conn // of the probe
	replies *bufio.Scanner
	signals *child.Signals // only stop cuts the power, so an interrupted step can first continue a paused shim

	// life ends when child.Run has returned, and its cause says how. The fields below are valid then.
	life       context.Context
	status     int
	err        error
	cleanupErr error
}

// startChild stops the running child, boots a new one, and waits for its probe.
func (c *checker) startChild(ctx context.Context, ep endpoint.Endpoint) error {
	if err := c.child.stop(); err != nil {
		return err
	}
	reaper, err := child.NewReaper()
	if err != nil {
		return err
	}
	machine, command, err := c.NewMachine(ctx, reaper, c.log)
	if err != nil {
		reaper.Close()
		return err
	}
	ours, theirs := net.Pipe()
	life, end := context.WithCancelCause(context.Background())
	b := &boot{
		endpoint: ep,
		stdio:    ours,
		replies:  bufio.NewScanner(ours),
		signals:  child.WatchSignals(context.WithoutCancel(ctx), nil, 0),
		life:     life,
	}
	c.child = b
	cfg := child.Config{
		Endpoint:      ep,
		Network:       c.first.ns.Namespace,
		Machine:       machine,
		Reaper:        reaper,
		Client:        c.Client,
		Socket:        c.Socket,
		Shim:          c.Shim,
		Job:           child.NewPipedJob(command, theirs, c.log),
		Signals:       b.signals,
		BootTimeout:   c.BootTimeout,
		Messages:      c.log,
		UnseenConsole: c.log,
		CleanupFailed: func(err error) { b.cleanupErr = fmt.Errorf("stop the child: %w", err) },
	}
	go netns.Pinned(func() {
		end(b.run(cfg))
		theirs.Close()
	})
	if c.BootTimeout > 0 { // package child limits only the time until the child is online
		var cancel context.CancelFunc
		ctx, cancel = c.limit(ctx, c.BootTimeout)
		defer cancel()
	}
	if err := b.awaitHello(ctx); err != nil {
		return errors.Join(err, b.stop())
	}
	return nil
}

// run runs the child, and returns an error that describes its end.
func (b *boot) run(cfg child.Config) error {
	defer cfg.Reaper.Close()
	defer cfg.Signals.Close()
	defer cfg.Job.Close()
	b.status, b.err = child.Run(cfg)
	if b.err != nil {
		return b.err
	}
	return fmt.Errorf("the child has ended with status %d", b.status)
}

func (b *boot) awaitHello(ctx context.Context) error {
	began := time.Now()
	err := b.read(ctx, &b.hello)
	b.took = time.Since(began)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("the job has not started after %s (--boot-timeout plus --step-timeout)", b.took.Round(time.Second))
	}
	if err != nil && b.life.Err() != nil && b.status == agentUsageStatus {
		return errors.New("the child's mk-agent is too old for this check\n" +
			"  -> make its initramfs again, with mknetd child initrd")
	}
	return err
}

// read reads the probe's next message.
func (b *boot) read(ctx context.Context, message any) error {
	defer interruptWith(ctx, b.stdio)()
	if b.replies.Scan() {
		return json.Unmarshal(b.replies.Bytes(), message)
	}
	if err := b.replies.Err(); err != nil {
		return fmt.Errorf("%w: %w", errNoReply, causeOr(ctx, err))
	}
	return context.Cause(b.life)
}

// ask lets the probe perform a request.
func (b *boot) ask(ctx context.Context, req probe.Request) error {
	defer interruptWith(ctx, b.stdio)()
	// If the child has ended, read says how.
	if err := json.NewEncoder(b.stdio).Encode(req); err != nil && !errors.Is(err, io.ErrClosedPipe) {
		return fmt.Errorf("%w: %w", errNoReply, causeOr(ctx, err))
	}
	var reply probe.Reply
	if err := b.read(ctx, &reply); err != nil {
		return err
	}
	if reply.Error != "" {
		return fmt.Errorf("in the child: %s", reply.Error)
	}
	return nil
}

// stop cuts the power, and waits for the child's end. It returns the error of the launcher's cleanup only once.
// b may be nil.
func (b *boot) stop() error {
	if b == nil {
		return nil
	}
	b.signals.CutPower()
	<-b.life.Done()
	err := b.cleanupErr
	b.cleanupErr = nil
	return err
}
