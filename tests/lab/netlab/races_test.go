//go:build race

package netlab_test

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// With the argument "racy", this binary has a race, and is killed before it can exit with 66.
func init() {
	if len(os.Args) == 2 && os.Args[1] == "racy" {
		shared, done := 0, make(chan struct{})
		for range 100 { // the detector can miss two accesses in the same instant
			go func() { shared++; done <- struct{}{} }()
		}
		for range 100 {
			<-done
		}
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
}

func TestRaceOfAProgramFailsTheTest(t *testing.T) {
	suite.Root(t)
	self, err := os.Executable()
	netlab.Must(t, err)
	logged := func(name string, args ...string) {
		p, err := process.Start(t.TempDir()+"/log", exec.Command(name, args...))
		netlab.Must(t, err)
		<-p.Done
	}
	ways := map[string]func(){
		"no race":                       func() { logged(self, "-test.list=^$") },
		"a command without output":      func() { _ = exec.Command(self, "racy").Run() },
		"a daemon whose log is removed": func() { logged(self, "racy") },
		"a worker without environment":  func() { logged("env", "-i", self, "racy") },
	}
	if start := ways[os.Getenv("RACY")]; start != nil {
		start()
		return
	}
	for way := range ways {
		out, passed := netlab.RunAlone(t.Name(), 10*time.Minute, "RACY="+way)
		if racy := way != "no race"; passed == racy || strings.Contains(string(out), "races_test.go") != racy {
			t.Errorf("%s: passed is %t, with the output %q", way, passed, out)
		}
	}
}
