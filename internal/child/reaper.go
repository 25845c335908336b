package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
	"mknet/internal/wakeup"
)

// stopTimeout is the time between SIGTERM and SIGKILL. A VMM writes its disks out in it.
const stopTimeout = 10 * time.Second

// Reaper has all descendants of this process. A launcher may be a script, so its VMM can outlive
// it. The Reaper adopts and reaps such orphans, so start every process through it.
type Reaper struct {
	sigchld chan os.Signal
	reaping sync.WaitGroup
	// inherited processes are older than the Reaper: a shell leaves its jobs to the program that it becomes.
	inherited []int

	mu      sync.Mutex
	started map[int]*process // by PID, until they have ended
}

// process is a program that the Reaper has started.
type process struct {
	pid    int
	handle *os.Process
	ended  chan struct{}
	status int  // as a shell shows it; valid when ended is closed
	killed bool // by a signal; valid when ended is closed

	paused       atomic.Bool // as by SIGSTOP
	pauseChanged wakeup.Signal
}

// NewReaper makes this process a subreaper. Close the Reaper when done.
func NewReaper() (*Reaper, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a subreaper: %w", err)
	}
	r := &Reaper{sigchld: make(chan os.Signal, 1), started: map[int]*process{}}
	hasChildren := r.reap()
	if hasChildren { // the search reads every process of the host, and Go keeps that memory
		r.inherited = r.descendants()
	}
	signal.Notify(r.sigchld, unix.SIGCHLD)
	r.reaping.Go(func() {
		for range r.sigchld {
			r.reap()
		}
	})
	return r, nil
}

// Close stops reaping.
func (r *Reaper) Close() {
	signal.Stop(r.sigchld)
	close(r.sigchld)
	r.reaping.Wait()
}

// start starts a command whose streams are files or nil.
func (r *Reaper) start(cmd *exec.Cmd) (*process, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{
		pid:          cmd.Process.Pid,
		handle:       cmd.Process,
		ended:        make(chan struct{}),
		pauseChanged: wakeup.NewSignal(),
	}
	r.started[p.pid] = p
	return p, nil
}

// reap collects all children that have ended, and reports whether others remain, also inherited ones.
func (r *Reaper) reap() (remain bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		var how syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &how, unix.WNOHANG|unix.WUNTRACED|unix.WCONTINUED, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if pid <= 0 {
			return err == nil
		}
		p := r.started[pid]
		if p == nil {
			continue
		}
		if how.Stopped() || how.Continued() {
			p.paused.Store(how.Stopped())
			p.pauseChanged.Send()
			continue
		}
		p.status = exitstatus.Of(how)
		p.killed = how.Signaled()
		delete(r.started, pid)
		close(p.ended)
	}
}

// endAll ends all descendants, first by SIGTERM. It gives up on those that even SIGKILL does not
// end, such as a process that waits for a dead disk.
func (r *Reaper) endAll() {
	began := time.Now()
	asked := map[int]bool{}
	for r.hasDescendants() && time.Since(began) < 2*stopTimeout {
		for _, pid := range r.descendants() {
			switch {
			case time.Since(began) > stopTimeout:
				_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
			case !asked[pid]:
				asked[pid] = true
				_ = unix.Kill(pid, unix.SIGTERM)
				_ = unix.Kill(pid, unix.SIGCONT) // after Ctrl-Z
			}
		}
		r.awaitNone(time.Second)
	}
}

// hasDescendants reports whether there are descendants. The kernel's answer is cheaper, but counts inherited ones.
func (r *Reaper) hasDescendants() bool {
	return r.reap() && (len(r.inherited) == 0 || len(r.descendants()) > 0)
}

// awaitNone waits until all descendants have ended, at most for limit.
func (r *Reaper) awaitNone(limit time.Duration) {
	for end := time.Now().Add(limit); r.hasDescendants() && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
}

// descendants returns the PIDs of all processes below this one, parents first. It leaves out the
// inherited ones, and all below them.
func (r *Reaper) descendants() []int {
	all, _ := procfs.AllProcs() // without /proc, this process would not have started
	children := map[int][]int{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil && !slices.Contains(r.inherited, p.PID) {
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

// awaitUnpaused waits for the end of the process, and continues it whenever it is paused.
func (p *process) awaitUnpaused() {
	for {
		select {
		case <-p.ended:
			return
		case <-p.pauseChanged:
			p.signal(unix.SIGCONT)
		}
	}
}

// stop ends the process by SIGTERM, and after the grace time by SIGKILL.
func (p *process) stop(grace time.Duration) {
	p.signal(unix.SIGTERM)
	p.signal(unix.SIGCONT)
	if !p.await(grace) {
		p.signal(unix.SIGKILL)
		p.await(stopTimeout)
	}
}
