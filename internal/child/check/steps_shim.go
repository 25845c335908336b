package check

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/process"
	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
)

const pauseTime = 3 * time.Second

// disturb runs f in the middle of a stream, which must go on afterwards. It reports whether the shim was replaced.
func (c *checker) disturb(ctx context.Context, f disturbance) (newShim bool, err error) {
	before, err := c.binding(ctx)
	if err != nil {
		return false, err
	}
	_, err = c.child.withStream(ctx, c.child.endpoint.Address, func(ctx context.Context, s *stream) error {
		if err := f(ctx, s, *before.Shim); err != nil {
			return err
		}
		return s.awaitMore(ctx)
	})
	if err != nil {
		return false, err
	}
	after, err := c.binding(ctx)
	if err != nil {
		return false, err
	}
	return after.Shim.PID != before.Shim.PID, nil
}

// disturbance acts on a running stream, or on the shim that carries it.
type disturbance func(ctx context.Context, s *stream, shim endpoint.Process) error

// withSameShim is disturb for an event that the shim must survive.
func (c *checker) withSameShim(ctx context.Context, f disturbance) error {
	newShim, err := c.disturb(ctx, f)
	if newShim {
		return errors.New("the shim has ended, and was replaced")
	}
	return err
}

func (c *checker) pauseShim(ctx context.Context) error {
	return c.withSameShim(ctx, func(ctx context.Context, _ *stream, shim endpoint.Process) error {
		if err := signalShim(shim, unix.SIGSTOP); err != nil {
			return err
		}
		err := c.child.expectSilence(ctx, shim)
		return errors.Join(err, signalShim(shim, unix.SIGCONT))
	})
}

// expectSilence waits for pauseTime. It is the control of a pause: no packet may pass beside the shim.
func (b *boot) expectSilence(ctx context.Context, shim endpoint.Process) error {
	err := eventually(ctx, func() error {
		if !process.IsPaused(shim) {
			return errors.New("the shim does not stop at SIGSTOP")
		}
		return nil
	})
	if err != nil {
		return err
	}
	pause, cancel := context.WithTimeout(ctx, pauseTime)
	defer cancel()
	wakeup.Sleep(pause, pauseTime/3) // its other threads stop a moment later
	err = b.echoPacket(pause, endpoint.IPv4, smallBytes)
	switch {
	case err == nil:
		return errors.New("the child replies although its shim is paused")
	case pause.Err() == nil:
		return err
	}
	return nil
}

func (c *checker) killShim(ctx context.Context) error {
	newShim, err := c.disturb(ctx, func(_ context.Context, _ *stream, shim endpoint.Process) error {
		return signalShim(shim, unix.SIGKILL)
	})
	if err == nil && !newShim {
		return errors.New("mknetd still names the killed shim")
	}
	return err
}

// signalShim signals the shim of mknetd's record, but only if this process has started it.
func signalShim(shim endpoint.Process, s unix.Signal) error {
	pidfd, err := process.Open(shim)
	if err != nil {
		return fmt.Errorf("find the shim: %w", err)
	}
	defer unix.Close(pidfd)
	proc, err := procfs.NewProc(shim.PID)
	if err != nil {
		return err
	}
	stat, err := proc.Stat()
	if err != nil {
		return err
	}
	if stat.PPID != os.Getpid() {
		return fmt.Errorf("mknetd names the process %d as the shim, but this check has not started it", shim.PID)
	}
	return os.NewSyscallError("pidfd_send_signal", unix.PidfdSendSignal(pidfd, s, nil, 0))
}
