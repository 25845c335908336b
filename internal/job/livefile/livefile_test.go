package livefile

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// textOf has another length for each number.
func textOf(n int64) string { return strings.Repeat(fmt.Sprintln(n), 1+int(n*7919%5000)) }

func start(t *testing.T) (path string, events, calls *atomic.Int64) {
	path = t.TempDir() + "/file"
	events = new(atomic.Int64)
	calls = new(atomic.Int64)
	f, err := Start(t.Context(), path, "first", func(context.Context) string {
		calls.Add(1)
		return textOf(events.Load())
	})
	netlab.Must(t, err)
	t.Cleanup(f.Close)
	return path, events, calls
}

func TestEachReaderGetsAWholeAndFreshText(t *testing.T) {
	path, events, calls := start(t)
	// The readers are other processes, because our own SIGIO would interrupt their opens.
	holder := exec.Command("sh", "-c", `exec 3<"$0"; echo; read line; cat <&3`, path)
	goOn, err := holder.StdinPipe()
	netlab.Must(t, err)
	slow, err := holder.StdoutPipe()
	netlab.Must(t, err)
	netlab.Must(t, holder.Start())
	defer func() { netlab.Must(t, holder.Wait()) }()
	_, err = slow.Read(make([]byte, 1))
	netlab.Must(t, err)
	if calls.Load() != 1 {
		t.Errorf("%d texts for one reader", calls.Load())
	}
	var readers sync.WaitGroup
	for range 8 {
		readers.Go(func() {
			for range 20 {
				before := events.Add(1)
				text, err := exec.Command("cat", path).Output()
				var got int64
				_, _ = fmt.Sscan(string(text), &got)
				if err != nil || got < before || string(text) != textOf(got) {
					t.Errorf("after event %d: %d bytes about event %d, %v", before, len(text), got, err)
				}
			}
		})
	}
	readers.Wait()
	goOn.Close()
	if text, err := io.ReadAll(slow); err != nil || string(text) != textOf(0) {
		t.Errorf("the slow reader has got %.20q, %v", text, err)
	}
}

func TestAReaderThatCannotWaitGetsItsTextLater(t *testing.T) {
	path, events, _ := start(t)
	for range 2 {
		want := textOf(events.Add(1))
		netlab.Eventually(t, time.Minute, func() error {
			f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			if text, _ := io.ReadAll(f); string(text) != want {
				return fmt.Errorf("the text is %.20q", text)
			}
			return nil
		})
	}
}
