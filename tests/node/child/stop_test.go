package child

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

var (
	stopSeed  = flag.Uint64("stop-seed", 1, "chooses the cases of a short TestAllStops")
	stopMatch = flag.String("stop-match", "", "TestAllStops plays only the cases that match this regular expression")
)

const (
	// stopBatch jobs run at the same time, because most of their time is waiting.
	stopBatch = 56
	// stopPatience is about twice the sum of mknet's limits, and below the minute after which any call to mknetd ends.
	stopPatience = 55 * time.Second
)

// TestAllStops crosses each blocked stream and each paused or dead process with each way to stop a job.
// Unless you ask for more, it plays only enough cases to cover each pair.
func TestAllStops(t *testing.T) {
	if !suite.IsLong() && *stopMatch == "" {
		playStops(t, coverPairs(allStopCases(), *stopSeed))
		return
	}
	wanted, err := regexp.Compile(*stopMatch)
	netlab.Must(t, err)
	playStops(t, slices.DeleteFunc(allStopCases(), func(c stopCase) bool { return !wanted.MatchString(c.String()) }))
}

func playStops(t *testing.T, cases []stopCase) {
	n := newStopNode(t)
	if len(cases) == 0 {
		t.Fatal("no case matches")
	}
	t.Logf("playing %d of %d cases; MKNET_STORIES=1 plays all", len(cases), len(allStopCases()))
	groups := map[fault][]stopCase{} // the jobs of a batch share mknetd, and so its fault
	for _, c := range cases {
		var shared fault
		if c.fault.victim == "mknetd" {
			shared = c.fault
		}
		groups[shared] = append(groups[shared], c)
	}
	for shared, group := range groups {
		for batch := range slices.Chunk(group, stopBatch) {
			n.Run(t, "batch", func(t *testing.T) { playStopBatch(t, n, batch, shared.signal) })
		}
	}
}

func playStopBatch(t *testing.T, n *node.Node, batch []stopCase, forDaemon syscall.Signal) {
	var jobs []*stopJob
	for few := range slices.Chunk(batch, 4) {
		for _, c := range few {
			jobs = append(jobs, startStopJob(t, n, c))
		}
		for _, j := range jobs[len(jobs)-len(few):] {
			j.awaitReady()
			j.flood(1 << 20)
		}
	}
	if forDaemon == syscall.SIGSTOP {
		n.Pause(t)
	} else {
		n.Signal(forDaemon)
	}
	defer n.Signal(syscall.SIGCONT)
	for _, j := range jobs {
		if j.fault.victim != "" && forDaemon == 0 {
			j.signalVictim(j.fault.victim, j.fault.signal)
		}
	}
	for _, j := range jobs {
		j.askToStop()
	}
	deadline := time.Now().Add(stopPatience)
	for _, j := range jobs {
		process.Until(time.Until(deadline), func() bool { return j.Ended() && len(j.survivors()) == 0 })
		if err := j.checkEnd(); err != nil {
			t.Errorf("%s: %v\n%s", j.stopCase, err, j.messages())
		}
	}
	n.Signal(syscall.SIGCONT)
	if forDaemon == syscall.SIGKILL {
		n.WaitDead(t)
		n.Start(t)
	}
	if !t.Failed() {
		n.WaitEmpty(t) // Node.Run then looks for links and rules without a record
	}
}

func (j *stopJob) askToStop() {
	for _, signal := range map[string][]syscall.Signal{
		oneSignal:   {syscall.SIGTERM},
		twoSignals:  {syscall.SIGINT, syscall.SIGTERM},
		stopTimeout: {syscall.SIGINT},
		killFront:   {syscall.SIGKILL},
	}[j.stop] {
		j.Signal(signal)
	}
}

// survivors returns the command lines of the noted processes that still run.
func (j *stopJob) survivors() (lines []string) {
	for pid, line := range j.processes {
		if line != "" && commandLineOf(pid) == line {
			lines = append(lines, line)
		}
	}
	return lines
}

// checkEnd checks the status, and looks for processes and files.
func (j *stopJob) checkEnd() error {
	if left := j.survivors(); len(left) > 0 || !j.Ended() {
		return fmt.Errorf("these still run: %.40q", left)
	}
	var errs []error
	if !slices.Contains(j.statuses(), j.status()) {
		errs = append(errs, fmt.Errorf("status %d, want one of %v", j.status(), j.statuses()))
	}
	all, err := procfs.AllProcs()
	for _, p := range all { // a new shim and the job's writers have started after awaitReady
		dir, _ := p.Cwd()
		line := commandLineOf(p.PID)
		if (dir == j.dir && j.outside == nil) || strings.Contains(line, j.ep.Generation.String()) {
			errs = append(errs, fmt.Errorf("this still runs: %.40q", line))
		}
	}
	if _, err := os.Stat(j.dir + "/agent.sock"); err == nil && j.outside == nil {
		errs = append(errs, errors.New("the child's socket is left"))
	}
	if j.copiesBack() && j.fault != (fault{"first process", syscall.SIGKILL}) {
		if text, _ := os.ReadFile(j.homeFile()); string(text) != "work\n" {
			errs = append(errs, fmt.Errorf("the file that is copied back has %q", text))
		}
	}
	return errors.Join(append(errs, err)...)
}
