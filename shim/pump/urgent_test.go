package pump

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/rawio"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// urgentQueue returns the reader of a latency lane's queue, the queue, and the kernel's end.
func urgentQueue(t *testing.T) (*urgentReader, *fakeTun, *os.File) {
	ReserveThreads()
	q, kernel := newTun(t, false)
	raw, leave := (&lane{index: 1, s: &session{cfg: config()}}).reader(q.raw)
	t.Cleanup(leave)
	netlab.Must(t, q.SetDeadline(time.Now().Add(limit)))
	return raw.(*urgentReader), q, kernel
}

func TestBusyReaderWakes(t *testing.T) {
	for _, event := range []string{"packet", "deadline", "close"} {
		t.Run(event, func(t *testing.T) {
			u, q, kernel := urgentQueue(t)
			u.load.phase.Add(1)
			tries := 0
			err := u.Read(func(fd uintptr) bool {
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
	u.setBusy(true)
	u.load.phase.Add(2)
	busy, err := unix.SchedGetAttr(0, 0)
	netlab.Must(t, err)
	if before.Runtime != 0 { // Linux reports the slice from 6.12 on
		equal(t, "slice of a busy thread", time.Duration(busy.Runtime), shortSlice)
	}
	netlab.Must(t, u.Read(func(uintptr) bool {
		put(t, kernel, false, packet(64, 2, 0))
		return !u.busy
	}))
	if after, err := unix.SchedGetAttr(0, 0); err != nil || *after != *before {
		t.Errorf("the thread has %+v, %v, want %+v", after, err, before)
	}
}

// mk-agent gives all its threads SCHED_BATCH at the start of each busy phase.
func TestBusyReaderPreemptsInEachPhase(t *testing.T) {
	suite.Root(t)
	runtime.LockOSThread() // the thread ends with the test
	u, q, kernel := urgentQueue(t)
	put(t, kernel, false, packet(64, 2, 0)) // so a busy reader does not wait
	u.try = func(uintptr) bool { return false }
	for _, step := range []struct {
		phase uint32
		nice  int32
		want  uint32
	}{{1, -15, unix.SCHED_NORMAL}, {3, -15, unix.SCHED_NORMAL}, {5, 0, unix.SCHED_BATCH}} { // the last is an operator's
		netlab.Must(t, unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_BATCH, Nice: step.nice}, 0))
		u.load.phase.Store(step.phase)
		equal(t, "busy", u.tryOrWait(q.Fd()), true)
		after, err := unix.SchedGetAttr(0, 0)
		netlab.Must(t, err)
		equal(t, fmt.Sprint("policy in phase ", step.phase), after.Policy, step.want)
	}
}

func TestOnlyTheLatencyLaneGetsTwoThreads(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	defer runtime.GOMAXPROCS(before)
	defer threadsReserved.Store(threadsReserved.Swap(false))
	isUrgent := func(index uint8, raw syscall.RawConn) bool {
		reader, _ := (&lane{index: index, s: new(session)}).reader(raw)
		return reader != raw
	}
	equal(t, "without threads", isUrgent(1, bubbleRaw{}), false)
	ReserveThreads()
	ReserveThreads()
	equal(t, "threads", runtime.GOMAXPROCS(0), before+2)
	equal(t, "latency lane", isUrgent(1, bubbleRaw{}), true)
	equal(t, "bulk lane", isUrgent(0, bubbleRaw{}), false)
	equal(t, "without a descriptor", isUrgent(1, nil), false)
}
