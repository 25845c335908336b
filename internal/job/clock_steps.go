package job

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// watchClockSteps calls stepped whenever this machine's clock is set, and after a suspend. It returns when ctx ends.
func watchClockSteps(ctx context.Context, stepped func()) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_REALTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	defer timer.Close()
	// The kernel also cancels a timer that is not armed, and keeps it on that list (fs/timerfd.c).
	err = unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME|unix.TFD_TIMER_CANCEL_ON_SET, &unix.ItimerSpec{}, nil)
	if err != nil {
		return err
	}
	defer interruptAtEnd(ctx, timer.SetReadDeadline)()
	for {
		var expirations [8]byte
		if _, err := timer.Read(expirations[:]); !errors.Is(err, unix.ECANCELED) {
			return err
		}
		stepped()
	}
}
