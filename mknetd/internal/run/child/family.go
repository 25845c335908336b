package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// stopPatience is the time between SIGTERM and SIGKILL. A VMM writes its disks out in it.
const stopPatience = 10 * time.Second

// Family has all descendants of this process. A launcher may be a script, so its VMM can outlive
// it. The Family adopts and reaps such orphans, so start every process through it.
type Family struct {
	childEnded chan os.Signal
	reaping    sync.WaitGroup
	// strangers are older than the Family: a shell leaves its jobs to the program that it becomes.
	strangers []int

	mu      sync.Mutex
	started map[int]*process // by PID, until they have ended
}

// process is a program that the Family has started.
type process struct {
	pid    int
	handle *os.Process
	ended  chan struct{}
	status int  // as a shell shows it; valid when ended is closed
	killed bool // by a signal; valid when ended is closed
}

// NewFamily makes this process a subreaper. Close the Family when done.
func NewFamily() (*Family, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a subreaper: %w", err)
	}
	f := &Family{childEnded: make(chan os.Signal, 1), started: map[int]*process{}}
	f.strangers = f.descendants()
	signal.Notify(f.childEnded, unix.SIGCHLD)
	f.reaping.Go(func() {
		for range f.childEnded {
			f.reap()
		}
	})
	return f, nil
}

// Close stops reaping.
func (f *Family) Close() {
	signal.Stop(f.childEnded)
	close(f.childEnded)
	f.reaping.Wait()
}

// start starts a command whose streams are files or nil.
func (f *Family) start(cmd *exec.Cmd) (*process, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{pid: cmd.Process.Pid, handle: cmd.Process, ended: make(chan struct{})}
	f.started[p.pid] = p
	return p, nil
}

// reap collects all children that have ended, and reports whether others remain, also strangers.
func (f *Family) reap() (remain bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for {
		var how syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &how, unix.WNOHANG, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if pid <= 0 {
			return err == nil
		}
		p := f.started[pid]
		if p == nil {
			continue
		}
		p.status = how.ExitStatus()
		p.killed = how.Signaled()
		if p.killed {
			p.status = signalStatus(how.Signal())
		}
		delete(f.started, pid)
		close(p.ended)
	}
}

// endAll ends all descendants, first by SIGTERM. It gives up on those that even SIGKILL does not
// end, such as a process that waits for a dead disk.
func (f *Family) endAll() {
	began := time.Now()
	asked := map[int]bool{}
	for f.remain() && time.Since(began) < 2*stopPatience {
		for _, pid := range f.descendants() {
			switch {
			case time.Since(began) > stopPatience:
				_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
			case !asked[pid]:
				asked[pid] = true
				_ = unix.Kill(pid, unix.SIGTERM)
				_ = unix.Kill(pid, unix.SIGCONT) // after Ctrl-Z
			}
		}
		f.awaitNone(time.Second)
	}
}

// remain reports whether there are descendants. The kernel's answer is cheaper, but counts strangers.
func (f *Family) remain() bool {
	return f.reap() && (len(f.strangers) == 0 || len(f.descendants()) > 0)
}

// awaitNone waits until all descendants have ended, at most for limit.
func (f *Family) awaitNone(limit time.Duration) {
	for end := time.Now().Add(limit); f.remain() && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
}

// descendants returns the PIDs of all processes below this one, parents first. It leaves out the
// strangers, and all below them.
func (f *Family) descendants() []int {
	all, _ := procfs.AllProcs() // without /proc, this process would not have started
	children := map[int][]int{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil && !slices.Contains(f.strangers, p.PID) {
			children[stat.PPID] = append(children[stat.PPID], p.PID)
		}
	}
	found := children[os.Getpid()]
	for i := 0; i < len(found); i++ {
		parent := found[i]
		found = append(found, children[parent]...)
		delete(children, parent) // a reused PID must not make a circle
	}
	return found
}

// signal does nothing if the process has ended: the handle is a pidfd.
func (p *process) signal(s os.Signal) { _ = p.handle.Signal(s) }

// await reports whether the process has ended within limit.
func (p *process) await(limit time.Duration) bool {
	select {
	case <-p.ended:
		return true
	case <-time.After(limit):
		return false
	}
}

// stop ends the process, first by SIGTERM.
func (p *process) stop() {
	p.signal(unix.SIGTERM)
	p.signal(unix.SIGCONT)
	if !p.await(stopPatience) {
		p.signal(unix.SIGKILL)
		p.await(stopPatience)
	}
}
