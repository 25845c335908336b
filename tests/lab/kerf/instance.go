package kerf

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// kexecTime is how long each call holds the kexec lock, so that calls at the same time do meet.
const kexecTime = 30 * time.Millisecond

// Instance is the result of `kerf create`. Its methods name the kernel's calls "load", "start", "kill",
// "kill --force" and "unload".
type Instance struct {
	Name string
	ID   int

	host *Host
	shim atomic.Int32 // PID of the last one

	status    string
	image     image // the last one
	boot      *boot // the last one, or nil
	calls     []string
	refusals  int
	failures  map[string]error
	pauses    map[string]*Pause
	lastWords string
}

// Create makes an instance that is ready.
func (h *Host) Create(name string) *Instance {
	defer h.lock()()
	i := &Instance{
		Name:     name,
		ID:       len(h.instances) + 1,
		host:     h,
		failures: map[string]error{},
		pauses:   map[string]*Pause{},
	}
	h.instances = append(h.instances, i)
	i.publish("id", i.ID)
	i.setStatusLocked("ready")
	return i
}

// publish replaces a file of the instance in one step, because a reader of sysfs never sees an empty one.
func (i *Instance) publish(file string, value any) {
	dir := "/sys/fs/multikernel/instances/" + i.Name
	i.host.check(os.MkdirAll(dir, 0o755))
	i.host.check(os.WriteFile(dir+"/.new", fmt.Appendln(nil, value), 0o444))
	i.host.check(os.Rename(dir+"/.new", dir+"/"+file))
}

func (i *Instance) setStatusLocked(status string) {
	i.status = status
	i.publish("status", status)
}

// SetStatus changes only the word in sysfs, for example to "starting" or "failed".
func (i *Instance) SetStatus(status string) {
	defer i.host.lock()()
	i.setStatusLocked(status)
}

// Status returns the word in sysfs.
func (i *Instance) Status() string {
	defer i.host.lock()()
	return i.status
}

// Cmdline returns the kernel command line of the last load.
func (i *Instance) Cmdline() string {
	defer i.host.lock()()
	return i.image.cmdline
}

// Calls returns the calls that have succeeded. A kill can have the suffix " before the shim's end", because
// bytes of that shim can crash the next kernel.
func (i *Instance) Calls() []string {
	defer i.host.lock()()
	return slices.Clone(i.calls)
}

// Refusals returns how many calls have found the kexec lock taken.
func (i *Instance) Refusals() int {
	defer i.host.lock()()
	return i.refusals
}

// ShimPID returns the PID of the last shim, or 0.
func (i *Instance) ShimPID() int { return int(i.shim.Load()) }

// Fail makes each such call fail with a unix.Errno. nil ends that.
func (i *Instance) Fail(call string, errno error) {
	defer i.host.lock()()
	i.failures[call] = errno
}

// DieWith makes the kernel of each boot print these words and halt. An empty text ends that.
func (i *Instance) DieWith(words string) {
	defer i.host.lock()()
	i.lastWords = words
}

// Pause holds one call inside the kernel, with the kexec lock if the call takes that.
type Pause struct {
	reached atomic.Bool
	resumed chan struct{}
}

// Pause holds the next such call until Resume, or until the end of the test.
func (i *Instance) Pause(call string) *Pause {
	defer i.host.lock()()
	i.pauses[call] = &Pause{resumed: make(chan struct{})}
	return i.pauses[call]
}

// Reached reports whether the call has begun.
func (p *Pause) Reached() bool { return p.reached.Load() }

// Resume lets the call finish.
func (p *Pause) Resume() { close(p.resumed) }

func (i *Instance) awaitResume(call string) {
	unlock := i.host.lock()
	p := i.pauses[call]
	delete(i.pauses, call)
	unlock()
	if p == nil {
		return
	}
	p.reached.Store(true)
	select {
	case <-p.resumed:
	case <-i.host.t.Context().Done():
	}
}

// syscall makes a call that needs the instance in one state. It runs effect with the host's mutex.
func (i *Instance) syscall(call, state string, effect func()) error {
	kills := strings.HasPrefix(call, "kill")
	if !kills {
		free := i.host.kexec.TryLock()
		if !free {
			defer i.host.lock()()
			i.refusals++
			return unix.EBUSY
		}
		defer i.host.kexec.Unlock()
		time.Sleep(kexecTime)
	}
	i.awaitResume(call)
	defer i.host.lock()()
	if err := i.failures[call]; err != nil {
		return err
	}
	if i.status != state {
		return unix.EBUSY
	}
	if kills && i.ShimPID() != 0 && unix.Kill(i.ShimPID(), 0) == nil {
		call += " before the shim's end"
	}
	i.calls = append(i.calls, call)
	effect()
	return nil
}
