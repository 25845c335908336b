package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

const repository = "../../../"

// `make faults` would find that too, but only long after the change.
func TestEachFaultFitsTheSource(t *testing.T) {
	for _, f := range all() {
		text, err := os.ReadFile(repository + f.file)
		if err == nil {
			_, err = f.plantIn(string(text))
		}
		if err == nil {
			_, err = os.Stat(repository + f.pkg)
		}
		if err != nil {
			t.Errorf("%s: %v", f.name, err)
		}
	}
}

func TestEachProtectionHasAFault(t *testing.T) {
	page, err := os.ReadFile(repository + "SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(page), "| attacker | cannot |\n|---|---|\n")
	if !found {
		t.Fatal("SECURITY.md has no table of protections")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		isPlanted := func(p protection) bool { return len(p.faults) > 0 && strings.HasPrefix(row, "| "+p.attacker) }
		if !slices.ContainsFunc(protections, isPlanted) {
			t.Errorf("add a fault to protections.go for %s", row)
		}
	}
}
