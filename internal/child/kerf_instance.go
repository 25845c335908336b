package child

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mknet/internal/wakeup"
)

// instancesDir has a directory for each instance of Multikernel Linux.
const instancesDir = "/sys/fs/multikernel/instances"

// Words in an instance's file status (InstanceState in kerf's models.py).
const (
	instanceLoaded   = "loaded"
	instanceStarting = "starting"
	instanceFailed   = "failed"
)

// haltedStates are those in which no kernel runs. Any other word counts as running, also one of a newer
// kernel, because a child that is left behind does more harm than a needless kill.
var haltedStates = []string{"", "empty", "ready", instanceLoaded, instanceFailed}

// instancePoll is how often we read that file. Sysfs announces no change of it.
const instancePoll = 200 * time.Millisecond

// instance is the name of an instance. Its methods read sysfs.
type instance string

func (i instance) read(file string) (string, error) {
	text, err := os.ReadFile(filepath.Join(instancesDir, string(i), file))
	return strings.TrimSpace(string(text)), err
}

// status is empty if the instance is gone.
func (i instance) status() string {
	status, _ := i.read("status")
	return strings.ToLower(status)
}

func (i instance) runs() bool { return !slices.Contains(haltedStates, i.status()) }

func (i instance) isStarting() bool { return i.status() == instanceStarting }

func (i instance) hasKernel() bool { return i.runs() || i.status() == instanceLoaded }

// waitWhile waits until a state of the instance is over, or ctx has ended.
func waitWhile(ctx context.Context, state func() bool) {
	for state() {
		if !wakeup.Sleep(ctx, instancePoll) {
			return
		}
	}
}

func waitAtMost(limit time.Duration, state func() bool) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	waitWhile(ctx, state)
}
