package main

import (
	"fmt"
	"go/build"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestMarkers(t *testing.T) {
	for source, want := range map[string]string{
		`func FuzzA() {}; func Testify() {}`:                                         "map[test:[FuzzA]]",
		`func TestA() { suite.Attack(t) }`:                                           "map[attack:[TestA] test:[TestA]]",
		`func TestA() { suite.Attack(t); suite.Slow(t) }`:                            "map[attack:[TestA] test-slow:[TestA]]",
		`func TestMain() { suite.Package("load") }; func TestA() {}`:                 "map[load:[TestA]]",
		`func TestMain() { suite.Package("load") }; func TestA() { suite.Quick(t) }`: "map[test:[TestA]]",
		`func TestMain() { suite.Package("load") }; func TestA() { suite.Sweep(t) }`: "map[sweep:[TestA]]",
		`func helper() { suite.Slow(t) }`:                                            "has no effect",
		`func TestA() { t.Run("", func() { suite.Slow(t) }) }`:                       "has no effect",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/a_test.go", []byte("package a; "+source), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(readPackage(dir)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestEveryTestHasATarget(t *testing.T) {
	t.Chdir("../../../..")
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	all, err := readTrees(".")
	if err != nil {
		t.Fatal(err)
	}
	for dir, targets := range all {
		for target, tests := range targets {
			recipe := fmt.Sprintf(`(?m)^%s:.*(\n\t.*)+(call tests,%[1]s,\.[,)]|go test.* \./%s\b)`, target, dir)
			if !regexp.MustCompile(recipe).Match(makefile) {
				t.Errorf("%s: make %s does not run %v", dir, target, tests)
			}
		}
		pkg, _ := build.ImportDir(dir, 0) // readTrees has found no fault
		for _, name := range pkg.IgnoredGoFiles {
			text, _ := os.ReadFile(dir + "/" + name)
			tag := regexp.MustCompile(`^//go:build (\w+)\n`).FindSubmatch(text)
			if tag != nil && strings.HasSuffix(name, "_test.go") && !regexp.MustCompile(fmt.Sprintf(`go test.* -(tags )?%s .*\./%s\b`, tag[1], dir)).Match(makefile) {
				t.Errorf("%s/%s: no target tests this directory with the tag %s", dir, name, tag[1])
			}
		}
	}
}
