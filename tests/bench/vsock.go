package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/real/twokernel"
)

const (
	vsockSample = "vsock-sample" // the first argument of the process in the guest
	plainStream = "plain"
	guestBin    = "/bench" // of vsock-image.sh
	loopbackCID = "1"
	vsockPort   = "1023"
	sampleLimit = 15 * time.Minute
)

var vsockLinks = []link{
	{name: plainStream, title: "a plain stream", start: func(l *lab) error {
		l.plain = true
		return nil
	}},
	{name: "relay", title: "a bare relay", start: ours("relay", "")},
	{name: side.Full, title: "the pump alone", start: ours("pump", side.Full)},
	{name: side.Sealed, title: "the pump alone, sealed", start: ours("pump", side.Sealed)},
	{name: "gvisor-tap-vsock", title: "gvisor-tap-vsock", start: gvisor(side.MTUBytes)},
	{name: "gvisor-4000", title: "gvisor-tap-vsock, its own MTU of 4,000", start: gvisor(4000)},
}

var vsockMeasures = []report.Column{
	{Measure: "speed/" + plainStream, Head: "speed relative to the plain stream", Format: "%.3f", Unit: "x"},
	{Measure: "calls", Head: "system calls", Format: "%.0f", Unit: "1/MiB"},
	{Measure: "copies", Head: "copies", Format: "%.1f", Unit: "MiB/MiB"},
}

// benchVsock measures links over vsock_loopback in one emulated guest. It fails if one link does.
func benchVsock(o options) (report.Figures, error) {
	if len(o.only) > 0 {
		o.only = append(o.only, plainStream)
	}
	rows := o.linkRows(vsockLinks)
	var names []string
	for _, row := range rows {
		names = append(names, row.variant)
	}
	for _, name := range o.only {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("-only: no link %q runs on vsock", name)
		}
	}
	images := filepath.Join(o.bin, "bench-vsock")
	// Its CPU has no erms. With that, Linux would copy by "rep movsb", and QEMU count each byte as an instruction.
	guest := twokernel.Machine{Images: images, OwnClock: true, MemoryMiB: 1024}
	shell, kernel, err := guest.Boot("", images+"/console.log")
	if err != nil {
		return nil, fmt.Errorf("boot the image of make bench ONLY=vsock: %w", err)
	}
	defer shell.Kill()
	rounds, err := o.measure(names, func(name string) (s report.Sample, err error) {
		out, status, err := shell.Run(fmt.Sprintf("%s/bench %s %s %s", guestBin, vsockSample, name, o.window), sampleLimit)
		if err != nil || status != 0 {
			return nil, errors.Join(err, fmt.Errorf("in the guest: %s", out))
		}
		err = json.Unmarshal([]byte(out), &s)
		return s, err
	})
	if err != nil {
		return nil, err
	}
	figures := tableFigures(rounds, rows, vsockMeasures)
	fmt.Printf("\n%s on one emulated CPU, vsock_loopback; medians of %d rounds.\n", kernel, o.rounds)
	fmt.Println("Emulation distorts times: the guest's clock counts instructions. So speeds are only ratios.")
	fmt.Print("Calls and copies include sender and receiver. Copies are those between a program and the kernel.\n\n")
	fmt.Print(markdownTable("link", rows, vsockMeasures, figures))
	return figures, nil
}

// printVsockSample runs in the guest. Its arguments are the name of a link, and the window.
func printVsockSample(args []string) error {
	if filepath.Dir(self) != guestBin || len(args) != 2 {
		return errors.New(vsockSample + " is only for the guest of make bench ONLY=vsock")
	}
	window, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	k := vsockLinks[slices.IndexFunc(vsockLinks, func(k link) bool { return k.name == args[0] })]
	l, err := newLab(options{window: window, bin: guestBin, vsock: true}, near, far)
	if err != nil {
		return err
	}
	s := report.Sample{}
	if err := errors.Join(l.measureOnVsock(k, s), l.check(), l.close()); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(s)
}

func (l *lab) measureOnVsock(k link, s report.Sample) error {
	if err := k.start(l); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	if _, err := l.stream(false, 20*time.Millisecond); err != nil { // wait until the link works
		return err
	}
	return errors.Join(l.speed(s), l.systemCalls(s))
}

// stream runs one flow from the near namespace to the far one, or in reverse.
func (l *lab) stream(reverse bool, window time.Duration) (side.Result, error) {
	client := "source"
	server := "sink"
	if reverse {
		client, server = server, client
	}
	program := []string{side.Command, "tcp", "-for", window.String()}
	if l.plain {
		program = []string{side.Command, "plain", "-for", window.String(), "-socket", l.socket()}
	}
	return side.Pair(
		inside(far, self, append(program, "-as", server, "-listen")...),
		inside(near, self, append(program, "-as", client, "-to", l.to)...))
}

// bothWays runs one stream in each direction, one after the other. It returns their MiB and their mean speed.
func (l *lab) bothWays(window time.Duration) (mib, bitsPerSecond float64, err error) {
	out, err1 := l.stream(false, window)
	in, err2 := l.stream(true, window)
	return (out.Bits + in.Bits) / (8 << 20), (out.BitsPerSecond + in.BitsPerSecond) / 2, errors.Join(err1, err2)
}

func (l *lab) speed(s report.Sample) (err error) {
	_, s["speed"], err = l.bothWays(l.window)
	return err
}

// systemCalls has streams of its own, because counting takes time. It subtracts the counts of empty
// streams, which are the start and end of sender and receiver.
func (l *lab) systemCalls(s report.Sample) error {
	var mib float64
	streams := func(window time.Duration) (callCounts, error) {
		return countCalls(func() (err error) {
			mib, _, err = l.bothWays(window)
			return err
		})
	}
	empty, err1 := streams(0)
	full, err2 := streams(l.window)
	s["calls"] = (full.calls - empty.calls) / mib
	s["copies"] = (full.bytes - empty.bytes) / (1 << 20) / mib
	return errors.Join(err1, err2)
}
