package workday

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
)

// tree is a process and its descendants, parents first.
type tree []member

type member struct {
	name  string
	pidfd int // unlike a PID, it never comes to mean another process
}

func openTree(pid int) tree {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil
	}
	// Each read fails only for a process or thread that has ended.
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	all := tree{{strings.TrimSpace(string(name)), pidfd}}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for word := range strings.FieldsSeq(string(children)) {
			child, _ := strconv.Atoi(word)
			all = append(all, openTree(child)...)
		}
	}
	return all
}

func (t tree) close() {
	for _, m := range t {
		unix.Close(m.pidfd)
	}
}

// kill kills all processes. It stops them first, so that none reacts to the death of another.
func (t tree) kill() {
	for _, signal := range []unix.Signal{unix.SIGSTOP, unix.SIGKILL} {
		for _, m := range t {
			_ = unix.PidfdSendSignal(m.pidfd, signal, nil, 0) // it may have ended
		}
	}
}

func (t tree) killCommandOfSudo() error {
	for i := 1; i < len(t); i++ {
		if t[i-1].name == "sudo" && t[i].name != "sudo" {
			return unix.PidfdSendSignal(t[i].pidfd, unix.SIGKILL, nil, 0)
		}
	}
	t.kill()
	return errors.New("sudo has no child in /proc/PID/task/TID/children, which needs CONFIG_PROC_CHILDREN")
}

// wait waits for the end of all processes. After the limit it kills them.
func (t tree) wait(limit time.Duration) error {
	for _, m := range t {
		hasEnded := func() bool {
			ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(m.pidfd), Events: unix.POLLIN}}, 1000)
			return ready == 1
		}
		if !process.Until(limit, hasEnded) {
			t.kill()
			return fmt.Errorf("%s still runs after %s", m.name, limit)
		}
	}
	return nil
}
