package dhcp

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/landlock-lsm/go-landlock/landlock"
	"golang.org/x/sys/unix"
)

// WorkerName is the argv[0] with which main must call Work.
const WorkerName = "mknetd-dhcp"

const (
	nobody        = 65534
	replyWait     = 20 * time.Second // includes the worker's start on a busy host
	maxReplyBytes = 1 << 16
)

// Work gives up root and all files, and then replies to requests until its input ends.
func Work(in io.Reader, out io.Writer) error {
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody)); err != nil {
		return fmt.Errorf("become user %d: %w (mknetd needs CAP_SETUID and CAP_SETGID)", nobody, err)
	}
	if err := errors.Join(unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0), landlock.V8.BestEffort().Restrict()); err != nil {
		return err
	}
	for requests := json.NewDecoder(in); requests.More(); {
		var r request
		if err := requests.Decode(&r); err != nil {
			return err
		}
		if err := json.NewEncoder(out).Encode(r.reply()); err != nil {
			return err
		}
	}
	return nil
}

// worker is mknetd's end of that process.
type worker struct {
	mu  sync.Mutex
	cmd *exec.Cmd // nil if it does not run
	in  io.Writer
	out io.Reader
}

// ask replaces a worker that has failed, at the next call. The guest repeats its request.
func (w *worker) ask(req request) (r reply, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cmd == nil {
		if err := w.start(); err != nil {
			return r, fmt.Errorf("start %s: %w", WorkerName, err)
		}
	}
	process := w.cmd.Process
	defer time.AfterFunc(replyWait, func() { _ = process.Kill() }).Stop()
	if err = json.NewEncoder(w.in).Encode(req); err == nil {
		err = json.NewDecoder(io.LimitReader(w.out, maxReplyBytes)).Decode(&r)
	}
	if err != nil {
		w.stop()
		return r, fmt.Errorf("%s: %w", WorkerName, err)
	}
	return r, nil
}

func (w *worker) start() (err error) {
	// This path is the running build, even after an upgrade has replaced the file.
	cmd := &exec.Cmd{Path: "/proc/self/exe", Args: []string{WorkerName}, Env: []string{"GOMAXPROCS=1"}, Dir: "/", Stderr: os.Stderr}
	if w.in, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if w.out, err = cmd.StdoutPipe(); err != nil {
		return err
	}
	if err = cmd.Start(); err == nil {
		w.cmd = cmd
	}
	return err
}

func (w *worker) stop() {
	if w.cmd != nil {
		_ = w.cmd.Process.Kill() // it has no state
		_ = w.cmd.Wait()
		w.cmd = nil
	}
}
