package kerf

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"mknet/tests/lab/netlab"
)

// Instance is the result of `kerf create`. Its methods name the kernel's calls "load", "start", "kill",
// "kill --force" and "unload".
type Instance struct {
	Name string
	ID   int

	host    *Host
	shim    atomic.Int32 // PID of the last one
	hasRing bool         // vsock, the console and a request to halt all need it
	nics    []*nic
	network *netlab.Namespace

	status  string
	image   image  // the last one
	cmdline string // of the last load or start
	boot    *boot  // the last one, or nil
	script
}

// script has the faults that a test plants in an instance, and the calls that it checks.
type script struct {
	calls     []string
	refusals  int
	failures  map[string]error
	pauses    map[string]*Pause
	lastWords string
	hangs     bool
}

// Create makes an instance, with more options of `kerf create`.
func (h *Host) Create(t *testing.T, name string, options ...string) *Instance {
	t.Helper()
	run := func(args ...string) {
		if out, err := command(binDir+"/kerf", args...).CombinedOutput(); err != nil {
			t.Fatalf("kerf %q: %v\n%s", args, err, out)
		}
	}
	if len(h.all()) == 0 {
		run("init", "--cpus=4-7", "--memory=2GB")
	}
	run(append([]string{"create", name, "--cpus=4", "--memory=64MB"}, options...)...)
	return h.Instance(name)
}

func (i *Instance) dir() string { return sysfs + "/instances/" + i.Name }

func (i *Instance) setStatusLocked(status string) {
	i.status = status
	i.host.publish(i.dir(), "status", fmt.Appendln(nil, status))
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

// Cmdline returns the kernel command line of the last load or start.
func (i *Instance) Cmdline() string {
	defer i.host.lock()()
	return i.cmdline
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

// Hang makes each kernel ignore the request to halt.
func (i *Instance) Hang() {
	defer i.host.lock()()
	i.hangs = true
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
