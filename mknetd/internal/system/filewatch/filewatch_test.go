package filewatch

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// lab is a loop with a directory on the private host.
type lab struct {
	*Watcher
	t   *testing.T
	dir string
	due wakeup.Signal
}

func newLab(t *testing.T, setup string) *lab {
	suite.Root(t)
	dir, err := os.MkdirTemp("/run", "watch-")
	netlab.Must(t, err)
	l := &lab{Watcher: New(), t: t, dir: dir, due: wakeup.NewSignal()}
	t.Cleanup(l.Close)
	l.run("mkdir etc other; : >other/f; " + setup)
	return l
}

func (l *lab) run(script string) { netlab.Run(l.t, "sh", "-ec", "cd "+l.dir+"; "+script) }

// rest watches the path, and wants no signal.
func (l *lab) rest(path string) {
	l.t.Helper()
	l.Notify(l.due, l.dir+"/"+path)
	select {
	case <-l.due:
		l.t.Fatal("got a signal without a change")
	case <-time.After(10 * time.Millisecond):
	}
}

func (l *lab) wantSignal(cause string) {
	l.t.Helper()
	select {
	case <-l.due:
	case <-time.After(maxAge / 2):
		l.t.Fatalf("no signal after: %s", cause)
	}
}

func (l *lab) wantPolls(path string) {
	l.t.Helper()
	for range 3 {
		l.Notify(l.due, l.dir+"/"+path)
		if len(l.due) == 0 {
			l.t.Fatalf("the loop does not poll %s", path)
		}
		l.due.Clear()
	}
}

func TestEachChangeSignals(t *testing.T) {
	const write = "echo >>other/f"
	for _, c := range []struct {
		name, setup, path string
		changes           []string
	}{
		{"file", "", "other/f", []string{write, ": >other/f", "chmod 600 other/f", "rm other/f", write}},
		{"rename", ": >new", "other/f", []string{"mv new other/f", write}},
		{"missing directory", "", "a/b/f", []string{"mkdir a", "mkdir a/b", ": >a/b/f", "rm -r a", ": >a", "rm a"}},
		{"replaced directory", "", "other/f", []string{"mv other old", "mv etc other", write, "chmod 700 ."}},
		{"entries", "", "etc", []string{": >etc/a", "echo >etc/a", "mv etc/a .", "rmdir etc", "mkdir etc"}},
		{"chain of links", "ln -s $PWD/hop etc/f; ln -s other/f hop", "etc/f", []string{write, "ln -sf g hop", ": >g"}},
		{"parent of a link", "mkdir other/d; ln -s ../other/d etc/d", "etc/d/../f", []string{write}},
		{"linked entry", "ln -s ../other/f etc/f", "etc", []string{write, "rm other/f", write}},
		{"hard link", "ln other/f etc/f", "etc", []string{write}},
		{"bind mount", ": >etc/f; mount --bind other/f etc/f", "etc/f", []string{write, "umount etc/f"}},
		{"mount", "", "other/f", []string{"mount -t tmpfs none other", write, "umount other", write}},
		{
			"ConfigMap", "cd etc; mkdir ..1 ..2; touch ..1/f ..2/f; ln -s ..1 ..data; ln -s ..2 ..new; ln -s ..data/f f",
			"etc/f",
			[]string{"mv -T etc/..new etc/..data", "echo >etc/..2/f"},
		},
		{
			"directory with two paths", "mount --bind other etc; ln -s ../other/g etc/link",
			"etc/link",
			[]string{": >other/g"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, c.setup)
			for _, change := range c.changes {
				l.rest(c.path)
				l.run(change)
				l.wantSignal(change)
			}
		})
	}
}

func TestChangeForOneLoopSignalsAll(t *testing.T) {
	l := newLab(t, "")
	l.rest("etc/f")
	l.Notify(wakeup.NewSignal(), l.dir+"/other/f")
	l.run("rm other/f")
	l.wantSignal("the end of its watches")
}

func TestChangesKeepTheNumberOfDescriptors(t *testing.T) {
	l := newLab(t, "")
	l.rest("other/f")
	before, err := os.ReadDir("/proc/self/fd")
	netlab.Must(t, err)
	l.run("mount -t tmpfs none other; umount other")
	l.wantSignal("two mounts")
	netlab.Eventually(t, maxAge/2, func() error {
		now, err := os.ReadDir("/proc/self/fd")
		if len(now) != len(before) {
			return fmt.Errorf("got %d descriptors, want %d", len(now), len(before))
		}
		return err
	})
}

func TestOverflowSignals(t *testing.T) {
	l := newLab(t, "")
	l.rest("etc/f")
	l.join(l.due).inotify.Errors <- fsnotify.ErrEventOverflow
	l.wantSignal("an overflow")
}

func TestOnlyABusyNeighbourCausesPolls(t *testing.T) {
	l := newLab(t, "")
	l.rest("other/f")
	l.run("cat other/f; echo >other/f2; rm other/f2; : >etc/f")
	l.rest("other/f")
	for i := range 2 * noiseBurst {
		netlab.Must(t, os.WriteFile(fmt.Sprint(l.dir, "/other/", i), nil, 0o600))
	}
	l.wantSignal("many events")
	l.wantPolls("other/f")
}

func TestPathsWithoutEventsArePolled(t *testing.T) {
	l := newLab(t, "ln -s /proc/uptime etc/f; ln -s loop loop")
	for _, path := range []string{"etc/f", "etc", "loop"} {
		l.wantPolls(path)
	}
	l.rest("other/f")
}

// The limit of inotify's instances gives the same error, but it is the machine's.
func TestLoopsPollWithoutDescriptors(t *testing.T) {
	l := newLab(t, "")
	var limit unix.Rlimit
	netlab.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	netlab.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}))
	l.wantPolls("other/f")
	netlab.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
	l.rest("other/f")
}
