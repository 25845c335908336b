package main

import (
	"flag"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
	"mknet/tests/real/twokernel"
)

var stage = flag.String("stage", "namespaces", "see main.go; the other stages need the files of `make twokernel`")

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

func play(s *show, bin, stage string, story func(*demo)) error {
	return playWith(twokernel.Machine{Images: bin + "/twokernel", KVM: netlab.HasKVM()}, s, bin, stage, story)
}

func TestStory(t *testing.T) {
	suite.Quick(t)
	suite.Root(t)
	var out strings.Builder
	s := &show{out: &out}
	err := play(s, filepath.Dir(netlab.Program(t, "mknetd")), *stage, (*demo).story)
	if lines := strings.Count(out.String(), "\n"); err != nil || s.failed > 0 || lines > 80 {
		t.Errorf("error %v, %d steps failed, %d lines of at most 80:\n%s", err, s.failed, lines, &out)
	}
}

// TestChecks takes two children and two pods through traffic, policies, kills and reboots. It
// uses only commands, so that it also runs in virtual machines.
func TestChecks(t *testing.T) {
	suite.Root(t)
	s := &show{out: t.Output(), brief: true}
	if err := play(s, filepath.Dir(netlab.Program(t, "mknetd")), *stage, (*demo).checks); err != nil || s.failed > 0 {
		t.Errorf("error %v, %d steps failed", err, s.failed)
	}
}
