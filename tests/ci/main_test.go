// Package ci tests the Makefile, and the scripts of CI, of a release and of the README's two commands.
package ci

import (
	"os"
	"os/exec"
	"testing"

	"mknet/tests/lab/suite"
)

const repository = "../.."

// run plays a script in an empty directory. Its $0 is the repository.
func run(t *testing.T, script string) (output string, status int) {
	t.Helper()
	suite.Needs(t, "git", "make")
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-c", script, here+"/"+repository)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "GOTELEMETRY=off", "XDG_CONFIG_HOME=/dev/null"}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}
