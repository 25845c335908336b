package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// pumpMeasures are the measurements of a link. Some links lack a few.
var pumpMeasures = []report.Column{
	{Measure: "tcp", Head: "TCP", Format: "%.2f", Unit: "Gbit/s"},          // mean of 1 and 4 flows in each direction
	{Measure: "cpu", Head: "CPU", Format: "%.2f", Unit: "s/Gbit"},          // of the processes that carry these flows
	{Measure: "udp", Head: "UDP", Format: "%.0f", Unit: "packets/s"},       // 64 bytes payload, received
	{Measure: "rtt", Head: "idle ping", Format: "%.0f", Unit: "us"},        // median
	{Measure: "load-rtt", Head: "loaded ping", Format: "%.0f", Unit: "us"}, // beside 4 flows, median
	{Measure: "load-rtt-p99", Head: "its p99", Format: "%.0f", Unit: "us"},
	{Measure: "load-loss", Head: "its loss", Format: "%.1f", Unit: "%"}, // mean
	{Measure: "memory", Head: "memory", Format: "%.0f", Unit: "MiB"},    // largest resident set of one carrying process
}

// benchPump skips a link that it cannot measure. For one of ours it returns an error.
func benchPump(o options) (figures report.Figures, err error) {
	var names []string
	for _, k := range links {
		if o.wants(k.name) {
			names = append(names, k.name)
		}
	}
	failed := map[string]bool{}
	rounds, _ := o.measure(names, func(name string) (report.Sample, error) {
		k := linkNamed(name)
		if failed[name] {
			return nil, nil
		}
		s, e := k.measure(o, (*lab).idle, (*lab).streams, (*lab).datagrams, (*lab).loaded)
		if e != nil {
			failed[name] = len(s) == 0 // it did not start
			fmt.Fprintf(os.Stderr, "%s is not measured in full: %v\n", name, e)
			if !k.peer {
				err = errors.Join(err, fmt.Errorf("%s: %w", name, e))
			}
		}
		return s, nil
	})
	for _, name := range names {
		spread(rounds, name, "load-loss")
		for _, c := range pumpMeasures {
			figures.Add(rounds, name+"."+c.Measure, c.Unit)
		}
	}
	if len(names) > 0 {
		fmt.Print("\n", pumpTables(o, figures), "\n")
		for _, peer := range []string{"pasta", "pasta-65520", "gvisor-tap-vsock", "gvisor-4000"} {
			figures.PrintRange(rounds, wholeWay+".tcp/"+peer, "x")
		}
		figures.PrintRange(rounds, wholeWaySealed+".tcp/wireguard-go", "x")
	}
	if o.wants(firstPacket) {
		more, e := benchFirstPacket(o, bootsPerRound*o.rounds)
		figures = append(figures, more...)
		err = errors.Join(err, e)
	}
	if info, e := os.Stat(filepath.Join(o.bin, "mk-agent")); e == nil {
		figures = append(figures, report.Figure{Name: "mk-agent.size", Value: float64(info.Size()) / (1 << 20), Unit: "MiB"})
	}
	return figures, err
}

// spread replaces the values by their mean, because a median would hide a rare loss.
func spread(rounds report.Rounds, variant, measure string) {
	sum, n := 0.0, 0.0
	for _, r := range rounds {
		if v, ok := r[variant][measure]; ok {
			sum, n = sum+v, n+1
		}
	}
	for _, r := range rounds {
		if _, ok := r[variant][measure]; ok {
			r[variant][measure] = sum / n
		}
	}
}

// The two namespaces. Clients run in near.
const near, far = "near", "far"

// lab is a link that is being measured.
type lab struct {
	options
	dir      string // for sockets and logs
	server   string // the namespace of servers
	to       string // the far end's address for clients
	noPing   bool   // the far end does not answer pings
	plain    bool   // streams use the socket itself, instead of TCP
	carriers []*process.Process
	undo     func() error // removes what the link has outside its namespaces
}

// measure makes the link between new namespaces, measures it and removes it. After an error
// it returns the samples so far.
func (k link) measure(o options, steps ...func(*lab, report.Sample) error) (s report.Sample, err error) {
	l := &lab{options: o, server: far, to: farIP, undo: func() error { return nil }}
	s = report.Sample{}
	if l.dir, err = os.MkdirTemp("", "mknet-bench-"); err != nil {
		return s, err
	}
	defer func() {
		for _, p := range l.carriers {
			if p.Ended() {
				err = errors.Join(err, fmt.Errorf("%v ended early: %s", p.Args, p.ProcessState))
			}
		}
		for _, p := range l.carriers {
			_ = p.Stop() // some programs end with an error after SIGTERM
		}
		err = errors.Join(err, l.undo(), netlab.RemoveNamespace(near), netlab.RemoveNamespace(far), os.RemoveAll(l.dir))
	}()
	for _, ns := range []string{near, far} {
		if err := netlab.MakeNamespace(ns); err != nil {
			return s, err
		}
		// Without IPv6 only the benchmark sends packets.
		if err := l.in(ns, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1", "net.ipv6.conf.default.disable_ipv6=1"); err != nil {
			return s, err
		}
	}
	if err := k.start(l); err != nil {
		return s, fmt.Errorf("start: %w", err)
	}
	if _, err := l.stream(1, false, 20*time.Millisecond); err != nil { // wait until the link works
		return s, err
	}
	for _, step := range steps {
		if err := step(l, s); err != nil {
			return s, err
		}
	}
	_, s["memory"], err = l.usage()
	if len(l.carriers) == 0 {
		delete(s, "memory")
	}
	return s, err
}

func (l *lab) in(ns, program string, args ...string) error {
	_, err := netlab.TryIn("/run/netns/"+ns, program, args...)
	return err
}

// self is this binary, for processes in namespaces.
var self, _ = os.Executable()

func inside(ns, program string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=/run/netns/" + ns, "--", program}, args...)...)
}

// pair runs a server, and a client in the near namespace.
func (l *lab) pair(server, client string) (side.Result, error) {
	full := func(ns, line string) *exec.Cmd {
		return inside(ns, self, append([]string{side.Command}, strings.Fields(line)...)...)
	}
	return side.Pair(full(l.server, server), full(near, client+" -to "+l.to))
}

func (l *lab) stream(flows int, reverse bool, window time.Duration) (side.Result, error) {
	client, server := "source", "sink"
	if reverse {
		client, server = server, client
	}
	more := fmt.Sprintf(" -flows %d -for %s", flows, window)
	program := "tcp"
	if l.plain {
		program = "plain -socket " + l.socket()
	}
	return l.pair(program+" -listen -as "+server+more, program+" -as "+client+more)
}

func (l *lab) streams(s report.Sample) error {
	before, _, err := l.usage()
	bits := 0.0
	for _, m := range []struct {
		flows   int
		reverse bool
	}{{1, false}, {1, true}, {4, false}, {4, true}} {
		r, e := l.stream(m.flows, m.reverse, l.window)
		if err = errors.Join(err, e); err != nil {
			return err
		}
		s["tcp"] += r.BitsPerSecond / 4e9
		bits += r.Bits
	}
	after, _, err := l.usage()
	if len(l.carriers) > 0 {
		s["cpu"] = (after - before) / (bits / 1e9)
	}
	return err
}

func (l *lab) datagrams(s report.Sample) error {
	r, err := l.pair("receive", "send -for "+l.window.String())
	s["udp"] = r.PerSecond
	return err
}

// idle pings every 2 ms.
func (l *lab) idle(s report.Sample) error {
	if l.noPing {
		return nil
	}
	rtts, _, err := l.ping(l.window, 2*time.Millisecond)
	if err == nil {
		s["rtt"] = rtts[len(rtts)/2]
	}
	return err
}

// loaded pings every 5 ms during four flows.
func (l *lab) loaded(s report.Sample) error {
	if l.noPing {
		return nil
	}
	const begin = 300 * time.Millisecond // to fill the queues
	done := make(chan error, 1)
	go func() {
		_, err := l.stream(4, false, begin+3*l.window/2)
		done <- err
	}()
	time.Sleep(begin)
	rtts, loss, err := l.ping(l.window, 5*time.Millisecond)
	if err = errors.Join(err, <-done); err != nil {
		return err
	}
	maps.Copy(s, report.Sample{"load-rtt": rtts[len(rtts)/2], "load-rtt-p99": rtts[(len(rtts)-1)*99/100], "load-loss": 100 * loss})
	return nil
}

var pingTime = regexp.MustCompile(`time=([\d.]+) ms`)

// ping returns the sorted round trips in microseconds, and the share of lost pings.
func (l *lab) ping(window, every time.Duration) (rtts []float64, loss float64, err error) {
	count := max(int(window/every), 10)
	// Status 1 means lost pings, which is a result and no error. -W counts only until the first reply.
	out, err := netlab.TryIn("/run/netns/"+near, "ping", "-n", "-W", fmt.Sprint(side.Patience.Seconds()), "-c", strconv.Itoa(count), "-i", fmt.Sprint(every.Seconds()), l.to)
	for _, m := range pingTime.FindAllStringSubmatch(out, -1) {
		ms, _ := strconv.ParseFloat(m[1], 64)
		rtts = append(rtts, 1000*ms)
	}
	if len(rtts) == 0 {
		return nil, 0, fmt.Errorf("no ping came back: %w", err)
	}
	slices.Sort(rtts)
	return rtts, 1 - float64(len(rtts))/float64(count), nil
}

// start starts a program that carries packets.
func (l *lab) start(ns string, program string, args ...string) error {
	cmd := inside(ns, program, args...)
	cmd.Env, cmd.Dir = append(os.Environ(), "LOG_LEVEL=error"), l.dir // for wireguard-go
	p, err := process.Start(filepath.Join(l.dir, ns+".log"), cmd)
	if err == nil {
		l.carriers = append(l.carriers, p)
	}
	return err
}

// wait waits until f succeeds, unless a process ends.
func (l *lab) wait(f func() error) (err error) {
	process.Until(side.Patience, func() bool {
		err = f()
		return err == nil || slices.ContainsFunc(l.carriers, (*process.Process).Ended)
	})
	if err != nil {
		logs, _ := exec.Command("sh", "-c", "tail -n 5 "+l.dir+"/*.log").Output()
		err = fmt.Errorf("%w: %s", err, logs)
	}
	return err
}

// usage returns the processor time of all processes so far, in seconds, and the largest
// resident set of one process, in MiB: proc(5).
func (l *lab) usage() (cpu, peak float64, err error) {
	for _, p := range l.carriers {
		spent, err1 := processorTime(p)
		status, err2 := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Process.Pid))
		_, memory, ok := strings.Cut(string(status), "VmHWM:")
		if err := errors.Join(err1, err2); err != nil || !ok {
			return cpu, peak, fmt.Errorf("%v has ended: %w", p.Args, err)
		}
		cpu += spent.Seconds()
		kib, _ := strconv.ParseFloat(strings.Fields(memory)[0], 64)
		peak = max(peak, kib/1024)
	}
	return cpu, peak, nil
}

// processorTime returns the time of a process and its ended children: proc(5).
func processorTime(p *process.Process) (sum time.Duration, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Process.Pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')'):])) // the name may contain spaces
	for _, field := range fields[12:16] {
		ticks, _ := strconv.Atoi(field)
		sum += time.Duration(ticks) * 10 * time.Millisecond // USER_HZ is 100
	}
	return sum, nil
}
