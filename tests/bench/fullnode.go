package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

func atMost(bound float64) report.Goal { return report.Goal{AtMost: true, Bound: bound} }

const usualParts = "start,memory,calls,parallel,dual,disk,busy,first,run,docker,gbit,full"

// benchNode runs the parts of `make bench ONLY=node`. It goes on after an error, because the
// other parts take minutes.
func benchNode(o options) (all report.Figures, err error) {
	parts := map[string]func(options) (report.Figures, error){
		"start": benchStart, "memory": benchMemory, "calls": benchCalls, "parallel": parallelCalls.run,
		"dual": benchDual, "disk": benchDisk, "busy": benchBusy,
		"first": benchFirst, "run": benchRun, "docker": benchDocker, "gbit": benchTAP, "fill": onFullNodes((*fullNode).fill), "full": onFullNodes((*fullNode).fill, (*fullNode).use),
	}
	if slices.ContainsFunc(o.parts, func(name string) bool { return parts[name] == nil }) || o.size < fillSteps {
		return nil, fmt.Errorf("-parts takes %s and fill, and -size at least %d", usualParts, fillSteps)
	}
	for _, name := range []string{"GOGC", "GOMEMLIMIT"} { // mknetd and the plugins would inherit them
		_ = os.Unsetenv(name)
	}
	o.policy = true
	if o.bin, err = install(o.bin, "mk-cni", "mknetd", "ptp", "host-local"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(o.bin)
	if o.older != "" {
		if o.older, err = install(o.older, "mk-cni", "mknetd"); err != nil {
			return nil, err
		}
		defer os.RemoveAll(o.older)
	}
	for _, name := range o.parts {
		figures, failed := parts[name](o)
		all = append(all, figures...)
		err = errors.Join(err, failed, report.Write("node", all))
	}
	return all, err
}

// install copies programs into a new folder. A program starts several percent faster or
// slower, depending on how its pages came into the page cache: from the linker, the disk or a copy.
func install(from string, programs ...string) (string, error) {
	to, err := os.MkdirTemp(from, "installed-")
	if err != nil {
		return "", err
	}
	for _, name := range programs {
		if _, err := netlab.Try("install", filepath.Join(from, name), to); err != nil {
			return "", errors.Join(err, os.RemoveAll(to))
		}
	}
	return to, nil
}

// finer returns options for a goal within a few percent: more rounds, and shorter ones.
func (o options) finer() options {
	o.rounds, o.window = 5*o.rounds, o.window/2
	return o
}

// benchCalls times single calls in many short rounds, because the machine's speed changes
// within seconds.
func benchCalls(o options) (report.Figures, error) {
	o.rounds *= 10
	return podCalls.run(o)
}

func benchDual(o options) (report.Figures, error) {
	o.rounds = 1
	return dualCalls.run(o)
}

func benchTAP(o options) (figures report.Figures, err error) {
	kinds := []string{tap, unchecked, ptp}
	rounds, err := o.finer().finer().measureNodes(kinds, 0, "streams")
	figures.Compare(rounds, "TCP through a TAP", ptp, kinds, []report.Column{
		{Measure: "stream-cpu", Head: "cpu s/Gbit", Format: "%.4f", Unit: "s/Gbit", Compare: true},
		{Measure: "stream", Head: "Gbit/s", Format: "%.1f", Unit: "Gbit/s"},
	})
	figures.Judge(map[string]report.Goal{"tap.stream-cpu/ptp": atMost(1.15)})
	return figures, err
}

// fillSteps makes steps of 512 endpoints for a node of 4,096.
const fillSteps = 8

// onFullNodes returns a part that takes one node after the other, because all namespaces share some of the
// kernel's tables.
func onFullNodes(steps ...func(*fullNode) error) func(options) (report.Figures, error) {
	return func(o options) (all report.Figures, err error) {
		for _, kind := range []string{mknet, tap, child} {
			if !o.wants(kind) {
				continue
			}
			fmt.Printf("\n%s: %d endpoints\n", kind, o.size)
			f := fullNode{options: o, kind: kind}
			if failed := f.run(steps); failed != nil {
				fmt.Println("failed:", failed)
				err = errors.Join(err, fmt.Errorf("%s: %w", kind, failed))
			}
			all = append(all, f.figures...)
		}
		return all, err
	}
}

type fullNode struct {
	options
	kind    string
	worker  *netlab.Worker
	figures report.Figures
}

var fullGoals = map[string]report.Goal{
	"add-cpu.last/first": atMost(1.3), "mknet.add-cpu.last/first": atMost(1.1), "doctor": atMost(5), "idle-cpu": atMost(2), "idle-memory": atMost(90), "packet.full/empty": atMost(1.05),
}

func (f *fullNode) note(name string, value float64, unit string) {
	figure := report.Figure{Name: fmt.Sprintf("%d.%s.%s", f.size, f.kind, name), Value: value, Unit: unit}
	for _, key := range []string{name, f.kind + "." + name} {
		if goal, has := fullGoals[key]; has {
			figure = figure.Judge(goal)
		}
	}
	f.figures = append(f.figures, figure)
	fmt.Printf("%s  %-22s %7.2f %s %s\n", time.Now().Format(time.TimeOnly), name, value, unit, figure.Goal)
}

func (f *fullNode) run(steps []func(*fullNode) error) (err error) {
	if f.worker, err = f.startNode(f.kind, 0); err != nil {
		return err
	}
	defer f.worker.Close()
	for _, step := range steps {
		if err := step(f); err != nil {
			return err
		}
	}
	return nil
}

func (f *fullNode) fill() error {
	var by time.Time
	if f.fillTime > 0 {
		by = time.Now().Add(f.fillTime)
	}
	var costs []float64
	s := report.Sample{}
	for step := range fillSteps {
		size := (step + 1) * f.size / fillSteps
		if err := f.worker.Ask(nodeRequest{FillTo: size, FillBy: by}, &s); err != nil {
			return err
		}
		costs = append(costs, s["add-cpu"])
		f.note(fmt.Sprint("add-cpu.to-", size), s["add-cpu"], "ms")
		if err := f.worker.Ask(nodeRequest{Measures: []string{"idle-memory"}}, &s); err != nil {
			return err
		}
		f.note(fmt.Sprint("mknetd-memory.at-", size), s["idle-memory"], "MiB")
		f.note(fmt.Sprint("memory-left.at-", size), sumOf("/proc/meminfo", "MemAvailable:")/1024, "MiB")
	}
	f.note("add-cpu.last/first", costs[fillSteps-1]/costs[0], "x")
	return nil
}

func (f *fullNode) use() (err error) {
	s := report.Sample{}
	for _, m := range []struct{ name, unit string }{{"doctor", "s"}, {"top", "s"}, {"idle-cpu", "%"}, {"idle-memory", "MiB"}} {
		if failed := f.worker.Ask(nodeRequest{Window: f.idle, Measures: []string{m.name}}, &s); failed != nil {
			err = errors.Join(err, failed)
		} else {
			f.note(m.name, s[m.name], m.unit)
		}
	}
	if err := errors.Join(err, f.packets(), f.worker.Ask(nodeRequest{Measures: []string{"single-calls"}}, &s)); err != nil {
		return err
	}
	f.note("add", s["add"], "ms")
	f.note("del", s["del"], "ms")
	return nil
}

// packets compares the node with one that has a single endpoint.
func (f *fullNode) packets() error {
	empty, err := f.startNode(f.kind, 1)
	if err != nil {
		return err
	}
	defer empty.Close()
	o, nodes := f.finer().finer(), map[string]*netlab.Worker{"full": f.worker, "empty": empty}
	rounds, err := o.measure([]string{"full", "empty"}, func(name string) (s report.Sample, err error) {
		return s, nodes[name].Ask(nodeRequest{Window: o.window, Measures: []string{"requests"}}, &s)
	})
	if err != nil {
		return err
	}
	cost, _ := rounds.Value("full.packet")
	ratio, _ := rounds.Value("full.packet/empty")
	f.note("packet", cost, "us")
	f.note("packet.full/empty", ratio, "x")
	return nil
}
