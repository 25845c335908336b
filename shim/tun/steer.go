package tun

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"mknet/shim/internal/steering"
)

// errNoSteering: the kernel has no TUNSETSTEERINGEBPF or no BPF, or does not allow them.
var errNoSteering = errors.New("the kernel has no steering programs for TUN")

// Steer makes the device put bulk traffic into queue 0: fragments, and each flow that has more
// than 32 KiB waiting. Everything else goes into queue 1.
//
// If you give the returned queues to Run of mknet/shim/pump, it keeps the packets of a flow in
// order, and lets a flow return to queue 1. Otherwise, and on a message transport, all TCP is
// bulk, and another flow moves to queue 0 at most once.
//
// It returns the queues to use: only the first if the kernel cannot steer. The program
// stays with the device.
func Steer(queues []*Queue) ([]*Queue, error) {
	if len(queues) < 2 {
		return queues, nil
	}
	err := queues[0].steer()
	if !errors.Is(err, errNoSteering) {
		return queues, err
	}
	return queues[:1], CloseAll(queues[1:])
}

func (q *Queue) steer() error {
	program, table, err := steering.Load()
	if err != nil {
		return fmt.Errorf("%w: %w", errNoSteering, err)
	}
	defer program.Close() // the device keeps the program
	err = q.control("steering", func(fd int) error {
		return unix.IoctlSetPointerInt(fd, unix.TUNSETSTEERINGEBPF, program.FD())
	})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTTY) {
		return errNoSteering
	}
	if err != nil {
		return err
	}
	q.flows.Store(table)
	return nil
}
