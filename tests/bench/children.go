package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

const burst = 100 * time.Millisecond // of TCP in each direction, to fill the buffers of the bulk lane

var childPrograms = []string{"mk-shim", "mk-agent", "mknetd"}

// idleMeasures are sums over all processes of a program.
var idleMeasures = []report.Column{
	{Measure: "pss", Head: "PSS", Format: "%.0f", Unit: "MiB"},
	{Measure: "private", Head: "private", Format: "%.0f", Unit: "MiB"},
	{Measure: "cpu", Head: "CPU", Format: "%.2f", Unit: "% of a core"},
	{Measure: "wakeups", Head: "wake-ups", Format: "%.0f", Unit: "1/s"},
}

// benchChildren measures the cost of connected, idle children: new ones, and again after traffic.
func benchChildren(o options) (figures report.Figures, err error) {
	if err := errors.Join(netlab.AddUplink(), internet.Settle()); err != nil {
		return nil, err
	}
	host, err := startChildHost(o.bin)
	if err != nil {
		return nil, err
	}
	var children []*hostedChild
	defer func() {
		for _, c := range children {
			err = errors.Join(err, host.removeChild(c))
		}
		err = errors.Join(err, host.stop())
	}()
	programs := map[string][]*process.Process{"mknetd": {host.mknetd}}
	for i := range o.children {
		c, err := host.addChild(fmt.Sprintf("child%d", i))
		if err != nil {
			return nil, err
		}
		children = append(children, c)
		agent := inside(c.name, c.agentCommand[0], c.agentCommand[1:]...)
		c.agent, err = process.StartReady(host.dir+"/agents.log", agent, c.ping)
		if err != nil {
			return nil, err
		}
		programs["mk-shim"] = append(programs["mk-shim"], c.shim)
		programs["mk-agent"] = append(programs["mk-agent"], c.agent)
	}
	fresh, err := watchIdle(programs, o.idle)
	if err != nil {
		return nil, err
	}
	for _, c := range children {
		if err := errors.Join(c.stream("source", "sink"), c.stream("sink", "source")); err != nil {
			return nil, err
		}
	}
	used, err := watchIdle(programs, o.idle)
	if err != nil {
		return nil, err
	}

	round := map[string]report.Sample{}
	var rows []tableRow
	for _, name := range childPrograms {
		round[name+".new"] = fresh[name]
		round[name+".used"] = used[name]
		rows = append(rows, tableRow{name + ".new", name}, tableRow{name + ".used", name + ", after traffic"})
	}
	figures = tableFigures(report.Rounds{round}, rows, idleMeasures)
	fmt.Printf("\n%s; sums for %d children, idle for %s.\n\n", machine(), o.children, o.idle)
	fmt.Print(markdownTable("program", rows, idleMeasures, figures))
	return figures, nil
}

func (c *hostedChild) ping() error {
	_, err := netlab.TryIn("/run/netns/"+c.name, "ping", "-c", "1", "-W", "1", netlab.InternetAddr)
	return err
}

func (c *hostedChild) stream(client, server string) error {
	_, err := side.Pair(
		inside(internet.Name, self, side.Command, "tcp", "-listen", "-as", server, "-for", burst.String()),
		inside(c.name, self, side.Command, "tcp", "-to", netlab.InternetAddr, "-as", client, "-for", burst.String()))
	return err
}

// watchIdle returns each program's work during the window, and its memory at the end.
func watchIdle(programs map[string][]*process.Process, window time.Duration) (map[string]report.Sample, error) {
	begin := time.Now()
	before, err := programTotals(programs)
	if err != nil {
		return nil, err
	}
	time.Sleep(window)
	seconds := time.Since(begin).Seconds()
	after, err := programTotals(programs)
	for name, s := range after {
		s["cpu"] = 100 * (s["cpu"] - before[name]["cpu"]) / seconds
		s["wakeups"] = (s["wakeups"] - before[name]["wakeups"]) / seconds
	}
	return after, err
}

// programTotals returns idleMeasures, but with the CPU seconds and wake-ups since the start.
func programTotals(programs map[string][]*process.Process) (map[string]report.Sample, error) {
	totals := map[string]report.Sample{}
	for _, name := range childPrograms {
		totals[name] = report.Sample{}
		for _, p := range programs[name] {
			if err := addProcess(totals[name], p); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return totals, nil
}

func addProcess(s report.Sample, p *process.Process) error {
	threads, err := procfs.AllThreads(p.Process.Pid)
	if err != nil {
		return err
	}
	for _, thread := range threads {
		status, err := thread.NewStatus()
		if err != nil {
			return err
		}
		s["wakeups"] += float64(status.VoluntaryCtxtSwitches)
	}
	memory, err := threads[0].ProcSMapsRollup()
	s["pss"] += float64(memory.Pss) / (1 << 20)
	s["private"] += float64(memory.PrivateClean+memory.PrivateDirty) / (1 << 20)
	s["cpu"] += ownTime(p).Seconds()
	return err
}
