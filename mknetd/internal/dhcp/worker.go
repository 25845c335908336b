package dhcp

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/confined"
)

// WorkerName is the argv[0] with which cli.Main calls Work.
const WorkerName = "mknetd-dhcp"

const (
	replyWait     = 20 * time.Second // includes the worker's start on a busy host
	maxReplyBytes = 1 << 16
)

// Work gives up root and all files, and then replies to requests until its input ends.
func Work(in io.Reader, out io.Writer) error {
	if err := confined.Enter(); err != nil {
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
	mu      sync.Mutex
	process *confined.Worker // nil if it does not run
}

// ask replaces a worker that has failed, at the next call. The guest repeats its request.
func (w *worker) ask(req request) (r reply, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.process == nil {
		if w.process, err = confined.Start(WorkerName, []string{"GOMAXPROCS=1"}); err != nil {
			return r, err
		}
	}
	if err = w.process.SetDeadline(time.Now().Add(replyWait)); err == nil {
		err = json.NewEncoder(w.process).Encode(req)
	}
	if err == nil {
		err = json.NewDecoder(io.LimitReader(w.process, maxReplyBytes)).Decode(&r)
	}
	if err != nil {
		w.stop()
		return r, fmt.Errorf("%s: %w", WorkerName, err)
	}
	return r, nil
}

func (w *worker) stop() {
	if w.process != nil {
		_ = unix.Kill(w.process.PID, unix.SIGKILL) // it has no state
		_, _ = unix.Wait4(w.process.PID, nil, 0, nil)
		w.process.Close()
		w.process = nil
	}
}
