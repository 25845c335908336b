package rawio

import (
	"errors"

	"golang.org/x/sys/unix"
)

// Call runs a Transfer under Go's poller. One goroutine reuses it, so that no packet allocates.
type Call struct {
	do   func(fd uintptr) bool // for syscall.RawConn
	buf  []byte
	wait bool
	n    int
	err  error
}

// Init prepares c, which must not be copied afterwards.
func (c *Call) Init(transfer Transfer) {
	c.do = func(fd uintptr) bool {
		for {
			c.n, c.err = transfer(int(fd), c.buf)
			if !errors.Is(c.err, unix.EINTR) {
				return !c.wait || !errors.Is(c.err, unix.EAGAIN)
			}
		}
	}
}

// Run makes the call through the Read or Write of a syscall.RawConn. Without wait, it can fail with EAGAIN.
func (c *Call) Run(through func(func(uintptr) bool) error, b []byte, wait bool) (int, error) {
	c.buf = b
	c.wait = wait
	if err := through(c.do); err != nil {
		return 0, err
	}
	return c.n, c.err
}
