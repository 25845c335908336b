package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cilium/ebpf"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

// memoryEndpoints is the number of endpoints that benchMemory adds after the first.
const memoryEndpoints = 256

// benchMemory reads the figures of the whole machine, because the kernel has none for a namespace.
// So one node runs at a time.
func benchMemory(o options) (figures report.Figures, err error) {
	round := map[string]report.Sample{}
	kinds := slices.DeleteFunc([]string{mknet, tap, child}, func(kind string) bool { return !o.wants(kind) })
	for _, kind := range kinds {
		n, err := o.startNode(kind, 0)
		if err != nil {
			return nil, err
		}
		s := report.Sample{}
		if err := errors.Join(n.Ask(nodeRequest{Measures: []string{"idle-memory", "kernel-memory"}}, &s), n.Close()); err != nil {
			return nil, err
		}
		round[kind] = s
	}
	figures.Compare(report.Rounds{round}, "memory", "1", kinds, []report.Column{
		{Measure: "maps-empty", Head: "empty node, MiB: maps", Format: "%.1f", Unit: "MiB"},
		{Measure: "idle-memory", Head: "mknetd", Format: "%.1f", Unit: "MiB"},
		{Measure: "private-memory", Head: "of that private", Format: "%.1f", Unit: "MiB"},
		{Measure: "maps-first", Head: "maps with one endpoint", Format: "%.1f", Unit: "MiB"},
		{Measure: "kernel-each", Head: "an endpoint, KiB: kernel", Format: "%.0f", Unit: "KiB"},
		{Measure: "maps-each", Head: "of that in maps", Format: "%.1f", Unit: "KiB"},
		{Measure: "namespace-each", Head: "its namespace", Format: "%.0f", Unit: "KiB"},
	})
	figures.Judge(map[string]report.Goal{"mknet.maps-empty": atMost(20)})
	return figures, nil
}

func (n *node) kernelMemory(_ time.Duration, s report.Sample) error {
	emptyMaps, _ := mapsKiB(n.earlierMap)
	// The first pod brings maps that all pods share.
	if err := netlab.MakeNamespace("first"); err != nil {
		return err
	}
	if _, err := n.add("first"); err != nil {
		return err
	}
	empty := settledKernelKiB()
	maps, _ := mapsKiB(n.earlierMap)
	_, err1 := each(memoryEndpoints, 1, func(i int) error { return netlab.MakeNamespace(fmt.Sprint("m", i)) })
	bare := settledKernelKiB()
	_, err2 := each(memoryEndpoints, 16, func(i int) error { _, err := n.add(fmt.Sprint("m", i)); return err })
	full := settledKernelKiB()
	fullMaps, _ := mapsKiB(n.earlierMap)
	s["maps-empty"] = emptyMaps / 1024
	s["maps-first"] = maps / 1024
	s["maps-each"] = (fullMaps - maps) / memoryEndpoints
	s["namespace-each"], s["kernel-each"] = (bare-empty)/memoryEndpoints, (full-bare)/memoryEndpoints
	return errors.Join(err1, err2)
}

// mapsKiB adds up the eBPF maps that are newer than one, and returns the newest.
func mapsKiB(after ebpf.MapID) (sum float64, newest ebpf.MapID) {
	for {
		id, err := ebpf.MapGetNextID(after)
		if err != nil {
			return sum, after
		}
		after = id
		if m, err := ebpf.NewMapFromID(id); err == nil { // else it has just gone
			sum += sumOf(fmt.Sprint("/proc/self/fdinfo/", m.FD()), "memlock:") / 1024
			m.Close()
		}
	}
}

// settledKernelKiB waits until the kernel's memory stops falling, as it does after an earlier node.
func settledKernelKiB() float64 {
	read := func() float64 { return sumOf("/proc/meminfo", "Slab:", "Percpu:", "VmallocUsed:") }
	for {
		before := read()
		time.Sleep(time.Second)
		if now := read(); now > before-512 {
			return now
		}
	}
}

// checkMemory returns an error well before the OOM killer acts, which cannot free an endpoint.
func checkMemory() error {
	if left := sumOf("/proc/meminfo", "MemAvailable:"); left < sumOf("/proc/meminfo", "MemTotal:")/8 {
		return fmt.Errorf("only %.0f MiB of memory are left", left/1024)
	}
	return nil
}

// sumOf adds up the numbers behind the labels in a file of /proc.
func sumOf(path string, labels ...string) (sum float64) {
	text, _ := os.ReadFile(path) // Linux always has it
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && slices.Contains(labels, fields[0]) {
			value, _ := strconv.ParseFloat(fields[1], 64)
			sum += value
		}
	}
	return sum
}
