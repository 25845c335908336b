package crash

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"
)

const (
	progressInterval = 20 * time.Second
	// visitLimit is the time after which a visit counts as hung. A visit takes a few seconds.
	visitLimit = 5 * time.Minute
)

// showProgress prints now and then how many visits the workers in dir have played, until stop is called.
func showProgress(dir string, total int) (stop func()) {
	start := time.Now()
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(progressInterval):
				fmt.Println(progress(dir, total, time.Since(start)))
			}
		}
	}()
	return func() { close(done) }
}

// progress sums up the outcomes that the workers have written so far. It names a failed visit, because the
// report comes only at the end of the walk.
func progress(dir string, total int, elapsed time.Duration) string {
	var played int
	var failed []visit
	files, _ := filepath.Glob(filepath.Join(dir, "*", outcomesFile))
	for _, file := range files {
		text, _ := os.ReadFile(file) // playApart reports the error
		for line := range strings.Lines(string(text)) {
			var o outcome
			if json.Unmarshal([]byte(line), &o) != nil {
				continue // the worker is still writing this line
			}
			played++
			if !o.clean() {
				failed = append(failed, o.Visit)
			}
		}
	}
	line := fmt.Sprintf("crash: %d of %d played, %d failed", played, total, len(failed))
	if played == 0 {
		return line
	}
	left := elapsed / time.Duration(played) * time.Duration(total-played)
	line += fmt.Sprintf(", about %.0f min left", left.Minutes())
	if len(failed) > 0 {
		line += fmt.Sprintf("; MKNET_CRASH_ONLY='%s' repeats a failure", failed[0])
	}
	return line
}

// failIfHung ends the worker with all its stacks, unless stop is called within visitLimit.
func failIfHung(v visit) (stop func() bool) {
	return time.AfterFunc(visitLimit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s has hung for %s", v, visitLimit))
	}).Stop
}

func TestProgressCountsAllWorkers(t *testing.T) {
	dir := t.TempDir()
	outcomes := make([]outcome, 2)
	outcomes[1].Visit = visit{"life", "serve", "point#2"}
	outcomes[1].fault(clean, "a link is left")
	for _, o := range outcomes {
		worker, err := os.MkdirTemp(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		o.keep(t, filepath.Join(worker, outcomesFile))
	}
	const want = "crash: 2 of 8 played, 1 failed, about 3 min left; " +
		"MKNET_CRASH_ONLY='life serve point#2' repeats a failure"
	if got := progress(dir, 8, time.Minute); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
