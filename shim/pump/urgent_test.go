package pump

import (
	"errors"
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/rawio"
	"mknet/tests/lab/netlab"
)

// urgentQueue returns the reader of a latency lane's queue, the queue, and the kernel's end.
func urgentQueue(t *testing.T) (*urgentReader, *fakeTun, *os.File) {
	ReserveThreads()
	q, kernel := newTun(t, false)
	raw, leave := (&lane{index: 1, s: &session{cfg: config()}}).reader(q.raw)
	t.Cleanup(leave)
	u := raw.(*urgentReader)
	u.looked = time.Now().Add(-busyPeriod)
	return u, q, kernel
}

func TestBusyReaderWakes(t *testing.T) {
	for _, event := range []string{"packet", "deadline", "close"} {
		t.Run(event, func(t *testing.T) {
			u, q, kernel := urgentQueue(t)
			tries := 0
			err := u.Read(func(fd uintptr) bool {
				u.counters.rxBytes.Add(1 << 40)
				n, _ := rawio.Read(int(fd), make([]byte, 100))
				if tries++; tries == 2 { // only a busy reader tries again without an event
					switch event {
					case "packet":
						put(t, kernel, false, packet(64, 2, 0))
					case "deadline":
						netlab.Must(t, q.SetDeadline(past))
					case "close":
						go q.Close() // it waits for the reader
					}
				}
				return n > 0
			})
			if !u.busy || (err == nil) != (event == "packet") || errors.Is(err, os.ErrDeadlineExceeded) != (event == "deadline") {
				t.Errorf("busy: %t, error: %v", u.busy, err)
			}
		})
	}
}

func TestIdleReaderGivesItsThreadBack(t *testing.T) {
	runtime.LockOSThread() // the thread ends with the test
	netlab.Must(t, unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 19))
	before, err := unix.SchedGetAttr(0, 0)
	netlab.Must(t, err)
	u, _, kernel := urgentQueue(t)
	u.setBusy(true)
	netlab.Must(t, u.Read(func(uintptr) bool {
		put(t, kernel, false, packet(64, 2, 0))
		return !u.busy
	}))
	if after, err := unix.SchedGetAttr(0, 0); err != nil || *after != *before {
		t.Errorf("the thread has %+v, %v, want %+v", after, err, before)
	}
}
