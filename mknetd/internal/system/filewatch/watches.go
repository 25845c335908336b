package filewatch

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/time/rate"

	"mknet/internal/wakeup"
)

const (
	// maxAge limits the delay of a change without an event, such as a write through mmap(2).
	maxAge = 30 * time.Second

	// A watched directory reports each write to any of its files. Above this rate, polls cost less.
	noisePerSecond = 2
	noiseBurst     = 200
)

// watches is an instance of inotify that serves until the first change. No lock is held while a path is resolved, so
// a hanging file system stops only the loop that uses it.
type watches struct {
	inotify *fsnotify.Watcher
	mounts  *mountTable
	used    wakeup.Signal // sent by the first loop

	covered sync.Map // the result of cover, by path
	inodes  sync.Map // the path that the events of an inode have, which is the first one to it
	names   sync.Map // paths of the events that count
	listed  sync.Map // directories in which all events count
}

func openWatches() (*watches, error) {
	inotify, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, err
	}
	mounts, err := watchMounts()
	if err != nil {
		return nil, errors.Join(err, inotify.Close())
	}
	return &watches{inotify: inotify, mounts: mounts, used: wakeup.NewSignal()}, nil
}

// await returns when a covered path may have changed, or when other files are too noisy.
func (w *watches) await(ctx context.Context) (noisy bool) {
	noise := rate.NewLimiter(noisePerSecond, noiseBurst)
	tooOld := time.After(maxAge)
	for noise.Allow() {
		select {
		case event := <-w.inotify.Events:
			if !w.counts(filepath.Clean(event.Name)) {
				continue
			}
		case <-w.inotify.Errors: // events are lost
		case <-w.mounts.changed:
		case <-w.mounts.ended:
		case <-tooOld:
		case <-ctx.Done():
		}
		return false
	}
	return true
}

func (w *watches) counts(path string) bool {
	_, isNamed := w.names.Load(path)
	_, isListed := w.listed.Load(filepath.Dir(path))
	return isNamed || isListed
}

func (w *watches) close() {
	w.mounts.close()
	_ = w.inotify.Close() // it was only read
}
