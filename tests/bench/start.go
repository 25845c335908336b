package main

import (
	"errors"
	"slices"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

// laterRuns is the number of jobs in one mean. A single job takes about one tick of the kernel's CPU times.
const laterRuns = 10

// besideRoutes is the kind of node that has 100,000 routes of other programs.
const besideRoutes = "mknet-routes"

func addManyRoutes() error {
	return errors.Join(
		netlab.Many(50_000, "route add 11.%d.%d.0/24 via "+netlab.InternetAddr+" proto bgp"),
		netlab.Many(10_000, "route add 12.%d.%d.0/24 dev "+netlab.UplinkName),
		netlab.Many(15_000, "route add 13.%d.%d.0/24 via "+netlab.InternetAddr+" table 1000"),
		netlab.Many(25_000, "route add 2a00:%x:%x::/48 via fe80::1 dev "+netlab.UplinkName+" proto bgp"))
}

// benchStart measures mknetd's CPU time for its start, and for its first jobs with an allow list.
func benchStart(o options) (report.Figures, error) {
	o.policy = false
	kinds := slices.DeleteFunc([]string{mknet, mknet6, besideRoutes}, func(kind string) bool {
		return !o.wants(kind)
	})
	rounds, err := o.measure(kinds, o.sampleStart)
	var figures report.Figures
	figures.Compare(rounds, "start", mknet, kinds, []report.Column{
		{Measure: "ready-cpu", Head: "cpu s: until ready", Format: "%.2f", Unit: "s", Compare: true},
		{Measure: "first-list-cpu", Head: "first run --allow", Format: "%.2f", Unit: "s", Compare: true},
		{Measure: "later-list-cpu", Head: "each later one", Format: "%.2f", Unit: "s", Compare: true},
	})
	return figures, err
}

// sampleStart takes a new node, so that mknetd finds nothing of an earlier start.
func (o options) sampleStart(kind string) (report.Sample, error) {
	n, err := o.startNode(kind, 0)
	if err != nil {
		return nil, err
	}
	var s report.Sample
	err = n.Ask(nodeRequest{Measures: []string{"start-cpu"}}, &s)
	return s, errors.Join(err, n.Close())
}

// startCPU must be the first measure of its node.
func (n *node) startCPU(_ time.Duration, s report.Sample) error {
	ready, err := processorTime(n.daemon)
	if err != nil {
		return err
	}
	s["ready-cpu"] = ready.Seconds()
	// A plain job comes first, because a node's first endpoint has a cost of its own.
	_, err = n.cpuOfRuns(1)
	if err != nil {
		return err
	}
	s["first-list-cpu"], err = n.cpuOfRuns(1, "--allow", "example.org")
	if err != nil {
		return err
	}
	s["later-list-cpu"], err = n.cpuOfRuns(laterRuns, "--allow", "example.org")
	return err
}

// cpuOfRuns runs true(1) as so many jobs, and returns the daemon's mean CPU time for one.
func (n *node) cpuOfRuns(count int, flags ...string) (seconds float64, err error) {
	before, err := processorTime(n.daemon)
	if err != nil {
		return 0, err
	}
	for range count {
		err = runsTrue(flags...)(n, 0, report.Sample{})
		if err != nil {
			return 0, err
		}
	}
	after, err := processorTime(n.daemon)
	return (after - before).Seconds() / float64(count), err
}
