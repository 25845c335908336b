package side

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

// vmm copies frames between the descriptors 3 and 4 until it is killed. Like Firecracker, it
// has one thread for both directions.
func vmm(options) (Result, error) {
	runtime.GOMAXPROCS(2) // see blocking
	queues := []unix.PollFd{{Fd: 3, Events: unix.POLLIN}, {Fd: 4, Events: unix.POLLIN}}
	frame := make([]byte, 1<<17)
	for {
		if _, err := unix.Poll(queues, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil {
			return Result{}, err
		}
		for i, q := range queues {
			if q.Revents == 0 {
				continue
			}
			n, err := unix.Read(int(q.Fd), frame)
			if err == nil {
				_, err = unix.Write(int(queues[1-i].Fd), frame[:n])
			}
			if err != nil && !errors.Is(err, unix.EAGAIN) {
				return Result{}, err
			}
		}
	}
}
