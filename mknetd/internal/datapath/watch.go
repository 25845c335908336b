package datapath

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
)

// watch is a subscription to netlink messages.
type watch struct {
	protocol int
	group    uint
	wanted   func(kind uint16, data []byte) bool
	types    []uint16 // of the wanted messages; nil if a datagram can begin with another
}

// follow calls look at once and after each change, until ctx ends. After an error it
// tries again.
func (w watch) follow(ctx context.Context, log *slog.Logger, look func() error) {
	pause, said := time.Duration(0), ""
	for {
		err := w.once(ctx, look)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			pause, said = 0, ""
			continue
		case err.Error() != said:
			said = err.Error()
			log.Error("cannot watch the kernel, trying again", "err", err)
		}
		pause = min(max(2*pause, time.Second), 30*time.Second)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// once subscribes, calls look, and returns at the next change. It subscribes each time,
// so that many changes during look cause only one more call.
func (w watch) once(ctx context.Context, look func() error) error {
	socket, err := nl.Subscribe(w.protocol, w.group)
	if err != nil {
		return fmt.Errorf("subscribe to netlink group %d: %w", w.group, err)
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, socket.Close)() // wakes the reader
	if w.types != nil {
		if err := netns.KeepOnly(socket, w.types...); err != nil {
			return err
		}
	}
	if err := look(); err != nil {
		return err
	}
	for {
		messages, _, err := socket.Receive()
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.ENOBUFS): // messages were lost, so look again
			return nil
		case err != nil:
			return fmt.Errorf("receive from netlink group %d: %w", w.group, err)
		}
		if slices.ContainsFunc(messages, func(m syscall.NetlinkMessage) bool { return w.wanted(m.Header.Type, m.Data) }) {
			return nil
		}
	}
}
