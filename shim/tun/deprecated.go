package tun

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"mknet/spec/pump"
)

// MaxQueues is the number of queues that a session can use.
//
// Deprecated: Use [pump.MaxLanes].
const MaxQueues = pump.MaxLanes

// ErrNoSteering is returned by [Queue.Steer] if the kernel cannot steer.
var ErrNoSteering = errNoSteering

// Attach opens n queues of a TUN.
//
// Deprecated: Use [Open].
func Attach(name string, n int, vnet bool) (queues []*Queue, err error) {
	if n < 1 || n > MaxQueues {
		return nil, fmt.Errorf("tun %s: attach %d queues: must be 1 to %d", name, n, MaxQueues)
	}
	if vnet {
		return Open(name, n, vnet)
	}
	for range n { // Open would make the device persistent
		q, err := open(name, 0)
		if err != nil {
			return nil, errors.Join(err, CloseAll(queues))
		}
		queues = append(queues, q)
	}
	return queues, nil
}

// AttachLanes opens a queue for each lane, or only one if the kernel cannot steer.
//
// Deprecated: Use [Open] and [Steer].
func AttachLanes(name string, lanes int, vnet bool) ([]*Queue, error) {
	queues, err := Attach(name, min(max(lanes, 1), MaxQueues), vnet)
	if err != nil {
		return nil, err
	}
	if queues, err = Steer(queues); err != nil {
		return nil, errors.Join(err, CloseAll(queues))
	}
	return queues, nil
}

// OpenPlain opens a queue without virtio-net headers.
//
// Deprecated: Use [Open].
func OpenPlain(name string, persistent bool) (*Queue, error) {
	q, err := openPlain(name)
	if err != nil || persistent {
		return q, err
	}
	if err := q.control("end persistence", func(fd int) error { return unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 0) }); err != nil {
		return nil, errors.Join(err, q.Close())
	}
	return q, nil
}

// Steer puts the device's bulk traffic into queue 0.
//
// Deprecated: Use the function [Steer].
func (q *Queue) Steer() error { return q.steer() }
