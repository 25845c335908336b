package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/procfs"

	"mknet/tests/bench/report"
)

// watchIdleJob starts a job that sleeps in `run --child`, and measures each process that the job adds to the host.
func (s *jobShell) watchIdleJob(window time.Duration) (report.Figures, error) {
	before, err := descendants(s.shell.Process.Process.Pid)
	if err != nil {
		return nil, err
	}
	s.seconds("start_idle_job")
	after, err := descendants(s.shell.Process.Process.Pid)
	if err = errors.Join(err, s.err); err != nil {
		return nil, err
	}
	programs := map[string][]int{}
	for _, p := range after {
		isOld := slices.ContainsFunc(before, func(old procfs.ProcStat) bool { return old.PID == p.PID })
		if !isOld {
			programs[fmt.Sprintf("%02d %s", len(programs)+1, p.Comm)] = []int{p.PID}
		}
	}
	watched := &crowd{window: window, samples: map[string]report.Sample{}}
	err = watched.watch("idle", programs)
	s.seconds("stop_idle_job")
	figures := tableFigures(report.Rounds{watched.samples}, watched.rows, idleMeasures)
	fmt.Printf("\n%s; each process of an idle job, watched for %s.\n\n", machine(), window)
	fmt.Print(markdownTable("process", watched.rows, idleMeasures, figures))
	return figures, errors.Join(err, s.err)
}

// descendants returns a process and all processes below it. A parent comes before its children.
func descendants(root int) ([]procfs.ProcStat, error) {
	all, err := procfs.AllProcs()
	children := map[int][]procfs.ProcStat{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil { // it may have exited
			children[stat.PPID] = append(children[stat.PPID], stat)
		}
	}
	found := []procfs.ProcStat{{PID: root}}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].PID]...)
	}
	return found, err
}
