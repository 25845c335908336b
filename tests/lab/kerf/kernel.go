package kerf

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// kexecTime is how long a change holds the kexec lock, so that calls at the same time do meet.
const kexecTime = 30 * time.Millisecond

// Call is a system call of kerf, or its write to /sys/fs/multikernel. The mock and the real kerf make the same calls.
type Call struct {
	Name    string
	ID      int           // of the instance
	Cmdline string        // load, and since mk6 start
	Initrd  string        // load: a path, or empty
	Root    string        // load: the directory that kerf has packed into daxfs, or empty
	Wait    time.Duration // kill: for the halt
	Tree    []byte        // pool and overlay
}

// Result is the kernel's answer to a Call.
type Result struct {
	Text  string
	Errno unix.Errno
}

func (h *Host) answer(c Call) Result {
	text, err := h.call(c)
	errno, isErrno := errors.AsType[unix.Errno](err)
	if err != nil && !isErrno {
		h.check(err)
		errno = unix.EIO
	}
	return Result{text, errno}
}

func (h *Host) call(c Call) (text string, err error) {
	switch c.Name {
	case "pool":
		return "", h.setPool(c.Tree)
	case "overlay":
		return "", h.applyOverlay(c.Tree)
	case "kimage":
		return h.kimage(), nil
	}
	i := h.byID(c.ID)
	if i == nil {
		return "", unix.ENOENT
	}
	switch c.Name {
	case "status":
		return i.Status(), nil
	case "cmdline":
		return i.readCmdline()
	case "load":
		return "", i.load(c)
	case "start":
		return "", i.kexec("start", "loaded", func() { i.bootLocked(c.Cmdline) })
	case "kill", "kill --force":
		return "", i.kill(c)
	case "unload":
		return "", i.kexec("unload", "loaded", func() {
			i.image.initrd = nil
			i.setStatusLocked("ready")
		})
	}
	return "", fmt.Errorf("unknown call %q", c.Name)
}

// kimage returns /proc/kimage, which exists up to mk5.
func (h *Host) kimage() string {
	defer h.lock()()
	table := fmt.Sprintf("MK_ID  Type        Cmdline\n-----  ----------  %s\n", strings.Repeat("-", 4096))
	for _, i := range h.instances {
		if i.status != "ready" {
			table += fmt.Sprintf("%-5d  KEXEC_FILE  \"%s\"\n", i.ID, i.image.cmdline)
		}
	}
	return table
}

// readCmdline returns the line of the load. Since mk6, that takes the kexec lock.
func (i *Instance) readCmdline() (string, error) {
	if i.host.Release >= MK6 {
		if err := i.lockKexec(); err != nil {
			return "", err
		}
		defer i.host.kexec.Unlock()
	}
	defer i.host.lock()()
	if i.status == "ready" {
		return "", unix.ENOEXEC
	}
	return i.image.cmdline, nil
}

func (i *Instance) load(c Call) (err error) {
	loaded := image{cmdline: c.Cmdline, root: c.Root}
	if c.Initrd != "" {
		loaded.initrd, err = os.ReadFile(c.Initrd)
		if err != nil {
			return err
		}
	}
	return i.kexec("load", "ready", func() {
		i.image = loaded
		i.cmdline = loaded.cmdline
		i.setStatusLocked("loaded")
	})
}

// kill asks the child to halt, or stops its CPUs. The request needs the ring, and a kernel that listens.
func (i *Instance) kill(c Call) error {
	forced := c.Name == "kill --force"
	states := []string{"starting", "active"}
	if forced {
		states = append(states, "loaded")
	} else if !i.hasRing {
		return unix.ENODEV
	}
	err := i.change(c.Name, states, func() {
		// Bytes of a shim that still runs can crash the next kernel.
		if i.ShimPID() != 0 && unix.Kill(i.ShimPID(), 0) == nil {
			i.calls[len(i.calls)-1] += " before the shim's end"
		}
		if forced || !i.hangs {
			i.boot.cutPower()
		}
	})
	b := i.lastBoot()
	if err != nil || c.Wait == 0 || b == nil {
		return err
	}
	select {
	case <-b.halted:
		return nil
	case <-time.After(c.Wait):
	case <-i.host.t.Context().Done():
	}
	return unix.ETIMEDOUT
}

// lockKexec takes the kernel's one lock for all instances, and does not wait for it.
func (i *Instance) lockKexec() error {
	free := i.host.kexec.TryLock()
	if free {
		return nil
	}
	defer i.host.lock()()
	i.refusals++
	return unix.EBUSY
}

// kexec is change with the kexec lock.
func (i *Instance) kexec(call, state string, effect func()) error {
	if err := i.lockKexec(); err != nil {
		return err
	}
	defer i.host.kexec.Unlock()
	time.Sleep(kexecTime)
	return i.change(call, []string{state}, effect)
}

// change makes a call that needs the instance in one of these states. It runs effect with the host's mutex.
func (i *Instance) change(call string, states []string, effect func()) error {
	i.awaitResume(call)
	defer i.host.lock()()
	if err := i.failures[call]; err != nil {
		return err
	}
	if !slices.Contains(states, i.status) {
		return unix.EBUSY
	}
	i.calls = append(i.calls, call)
	effect()
	return nil
}
