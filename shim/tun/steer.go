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
// stays with the device. Packets that were steered before it are dropped.
func Steer(queues []*Queue) ([]*Queue, error) {
	if len(queues) < 2 {
		return queues, nil
	}
	err := queues[0].steer()
	if errors.Is(err, errNoSteering) {
		return queues[:1], CloseAll(queues[1:])
	}
	if err != nil {
		return queues, err
	}
	// The program of an earlier process may have filled the queues, and new packets could overtake those.
	for _, q := range queues {
		err = errors.Join(err, q.discard())
	}
	return queues, err
}

// discard drops the packets that wait in the queue.
func (q *Queue) discard() error {
	const mostPackets = 4096 // a flood must not keep it busy
	return q.control("discard packets", func(fd int) error {
		var start [64]byte // the kernel drops the rest of a packet
		for range mostPackets {
			if _, err := unix.Read(fd, start[:]); err != nil {
				break
			}
		}
		return nil
	})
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
