package main

import (
	"path/filepath"
	"slices"
	"strings"
)

// area is a part of the product that gets a sample of its own.
type area struct {
	name   string
	files  []string // patterns, as for filepath.Glob
	judges []judge  // they follow the tests of the mutant's own package, the cheapest first
}

// judge is a set of tests. Only those of `make test` and `make test-node` run.
type judge struct {
	pkg    string
	tests  string // as for go test -run; empty means all
	below  string // it judges only the files with this prefix
	daemon bool   // the mutant goes into mknetd, and not into the tests
}

const (
	daemon = "mknetd/internal/"
	engine = daemon + "engine/"
)

var areas = []area{
	{
		name:   "pump",
		files:  []string{"shim/pump/*.go", "spec/pump/*.go", "internal/link/idle/*.go"},
		judges: []judge{{pkg: "shim/session"}, {pkg: "shim/pump"}},
	},
	{
		name:   "session",
		files:  []string{"shim/session/*.go"},
		judges: []judge{{pkg: "shim/internal/carrier"}},
	},
	{
		name:  "bind-del",
		files: []string{engine + "bind.go", engine + "attach.go", engine + "delete.go", engine + "deferred.go"},
		judges: []judge{
			{pkg: "tests/node/lifecycle", daemon: true, tests: "^TestOnOneNode$/DeferredDels|" +
				"^TestOnOneNode$/OlderGenerations|^TestDel|^TestDEL|^TestRuntime|^TestTwoAttachments"},
			{pkg: "tests/node/shim", daemon: true, tests: "^TestOnOneNode$/Shim"},
		},
	},
	{
		name:  "lists",
		files: []string{daemon + "policy/lists/*.go", daemon + "policy/allowlist/*.go"},
		judges: []judge{
			{pkg: daemon + "policy/lists"},
			{pkg: daemon + "run/listfile"},
			{pkg: daemon + "containers/members"},
		},
	},
	{
		name: "ranges",
		files: []string{
			daemon + "ipam/*.go", daemon + "nat64/*.go", daemon + "names/resolver/addresses_linux.go",
			"spec/endpoint/address.go", "spec/endpoint/family.go", "spec/policy/ranges.go",
		},
		judges: []judge{
			{pkg: daemon + "ipam", below: "spec/endpoint/"},
			{pkg: daemon + "names/resolver", below: daemon + "nat64/"},
			{pkg: daemon + "policy/lists", below: "spec/policy/"},
			{pkg: "tests/node/names", daemon: true, tests: "^TestWhatAnAnswerOpens$", below: daemon + "names/"},
		},
	},
}

// judgesOf returns the tests for the mutants of a file, in their order.
func (a area) judgesOf(file string) []judge {
	list := []judge{{pkg: filepath.Dir(file)}}
	for _, j := range a.judges {
		if strings.HasPrefix(file, j.below) && !slices.Contains(list, j) {
			list = append(list, j)
		}
	}
	return list
}
