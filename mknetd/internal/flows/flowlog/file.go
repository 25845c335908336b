package flowlog

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"mknet/internal/linux/privdir"
	"mknet/internal/wakeup"
	"mknet/spec/api"
)

const (
	retryFile   = time.Second
	slowDisk    = 30 * time.Second
	longestLine = 16 << 10 // nine names with every byte escaped
)

// startFile copies the history to the file until ctx ends. The returned function waits for
// that, but not for a hanging disk.
func (l *Log) startFile(ctx context.Context) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.copyToFile(ctx)
	}()
	return func() {
		select {
		case <-done:
		case <-time.After(time.Second / 2):
		}
	}
}

// copyToFile also writes the records that wait when ctx ends, because a reboot may follow.
func (l *Log) copyToFile(ctx context.Context) {
	for {
		stopping := ctx.Err() != nil
		slow := time.AfterFunc(slowDisk, func() { l.fileFailed(errors.New("the disk does not answer")) })
		v, err := l.writePage()
		slow.Stop()
		pause := retryFile
		switch l.fileFailed(err); {
		case err == nil && v.at < v.end:
			continue
		case stopping:
			return
		case err == nil:
			pause = drainEvery
			select {
			case <-ctx.Done():
			case <-v.added:
			}
		}
		wakeup.Sleep(ctx, pause)
	}
}

func (l *Log) fileFailed(err error) {
	if err != nil {
		err = fmt.Errorf("flow records do not reach %s: %w", l.cfg.File, err)
	}
	l.writeErr.Store(&err)
}

// writePage appends the next records. It opens the file each time, so logrotate needs no signal.
func (l *Log) writePage() (*view, error) {
	at, err := l.filePosition()
	if err != nil {
		return nil, err
	}
	v, flows, err := l.next(0, "", at, filter{match: func(*api.Flow) bool { return true }}, nil)
	if err != nil || len(flows) == 0 {
		return v, err
	}
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for i := range flows {
		if err := encoder.Encode(&flows[i]); err != nil {
			return nil, err
		}
	}
	f, err := privdir.AppendFile(l.cfg.File, l.cfg.FileBytes)
	if err != nil {
		return nil, err
	}
	_, err = f.Write(lines.Bytes())
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	_, err = l.advanceFile(v.at)
	return v, err
}

// filePosition returns the seq of the first record that is not written yet. A kill or a full
// disk can interrupt a page, so it looks at the last line, and removes half a line.
func (l *Log) filePosition() (uint64, error) {
	f, err := privdir.AppendFile(l.cfg.File, 1<<62) // checks its owner and type
	if err != nil {
		return 0, err
	}
	defer f.Close()
	tail, size, err := readTail(l.cfg.File)
	if err != nil {
		return 0, err
	}
	whole := bytes.LastIndexByte(tail, '\n') + 1
	if rest, start := tail[whole:], []byte(`{"seq":`); len(rest) > 0 {
		if bytes.HasPrefix(rest, start) || bytes.HasPrefix(start, rest) {
			err = f.Truncate(size - int64(len(rest)))
		} else {
			_, err = f.WriteString("\n") // not our text
		}
	}
	if err != nil {
		return 0, err
	}
	var last struct{ Seq uint64 }
	tail = tail[:max(0, whole-1)]
	_ = json.Unmarshal(tail[bytes.LastIndexByte(tail, '\n')+1:], &last) // without a record, fileBlock decides
	return l.advanceFile(last.Seq + 1)
}

func readTail(path string) (tail []byte, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	tail = make([]byte, min(info.Size(), 2*longestLine))
	_, err = f.ReadAt(tail, info.Size()-int64(len(tail)))
	return tail, info.Size(), err
}

// advanceFile raises the position in fileBlock, which survives a rotation, and returns it.
func (l *Log) advanceFile(to uint64) (at uint64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.openLocked(); err != nil {
		return 0, err
	}
	data, err := l.history.kernel.ReadBlock(fileBlock)
	if data != nil {
		at = order.Uint64(data)
	}
	if err != nil || to <= at || to > l.history.next {
		return at, err
	}
	return to, l.history.kernel.WriteBlock(fileBlock, order.AppendUint64(nil, to))
}
