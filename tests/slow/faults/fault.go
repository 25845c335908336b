package main

import (
	"fmt"
	"slices"
	"strings"
)

// fault is a small change of the product that breaks a promise.
type fault struct {
	name          string
	file          string
	sound, faulty string // the text in the file, and its replacement
	pkg, test     string // the test that must notice it, as for go test -run
}

func (f fault) plantIn(text string) (string, error) {
	if n := strings.Count(text, f.sound); n != 1 {
		return "", fmt.Errorf("%s has %q %d times, not once", f.file, f.sound, n)
	}
	return strings.Replace(text, f.sound, f.faulty, 1), nil
}

// protection is a row of the table in SECURITY.md.
type protection struct {
	attacker string // the beginning of the row
	faults   []fault
}

func all() []fault {
	list := slices.Clone(others)
	for _, p := range protections {
		list = append(list, p.faults...)
	}
	return list
}

// Directories that many faults name.
const (
	daemon   = "mknetd/internal/"
	datapath = daemon + "kernel/datapath"
	bpf      = datapath + "/bpf/"
	sandbox  = "internal/sandbox/"
	node     = "tests/node/"
)
