package docs

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// TestPages runs all sh blocks of each page, in order and in one shell, on a host
// with an installed mknet.
func TestPages(t *testing.T) {
	for _, page := range sources(t, ".md") {
		commands := Blocks(t, page, "", "sh")
		if commands == "" || runElsewhere[pageName(page)+" sh"] != "" || slices.Contains(aboutTests, pageName(page)) {
			continue
		}
		if filepath.Base(page) == "micro-vms.md" && os.Getenv("GUEST") == "" { // `make twokernel` builds the guest
			continue
		}
		t.Run(strings.ReplaceAll(strings.TrimPrefix(pageName(page), "docs/"), "/", "-"), func(t *testing.T) {
			netlab.Clean(t)
			internet := netlab.Uplink(t, 1500)
			install(t)
			if strings.Contains(commands, "example.") {
				ServeExamples(t, internet)
				startResolver(t)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // a command may wait for ever
			defer cancel()
			cmd := exec.CommandContext(ctx, "bash", "-euxo", "pipefail", "-c", commands)
			cmd.Dir, cmd.WaitDelay = t.TempDir(), time.Second
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			// The text blocks of other pages are not the output of their commands.
			if slices.Contains([]string{"run.md", "lists.md", "runtime.md"}, filepath.Base(page)) {
				WantOutput(t, page, string(out))
			}
		})
	}
}

func startResolver(t *testing.T) {
	log := t.TempDir() + "/names.log"
	resolver, err := process.StartReady(log, exec.Command("mknetd", "names"), func() error { return exec.Command("grep", "-q", "resolving", log).Run() })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := resolver.Stop(); err != nil {
			t.Error(err)
		}
	})
}

// install does the same as `make install` and a start of mknetd. Each of keys is another line of its configuration.
func install(t *testing.T, keys ...string) {
	t.Helper()
	if err := unix.Mount("tmpfs", "/opt", "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount("/opt", 0) })
	if err := os.MkdirAll("/opt/cni/bin", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(netlab.Program(t, "mk-cni"), "/opt/cni/bin/mk-cni"); err != nil {
		t.Fatal(err)
	}
	mknetd := netlab.Program(t, "mknetd")
	t.Setenv("PATH", filepath.Dir(mknetd)+":"+os.Getenv("PATH"))
	config, err := os.ReadFile("../../../deploy/config.yaml")
	if err != nil {
		t.Fatal(err)
	}
	config = append(config, strings.Join(keys, "\n")...)
	if err := os.WriteFile("/etc/mknetd/config.yaml", config, 0o600); err != nil {
		t.Fatal(err)
	}
	log := t.TempDir() + "/mknetd.log"
	p, err := process.StartReady(log, exec.Command(mknetd, "serve"), process.Answers(api.DefaultSocket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
		if out, err := exec.Command(mknetd, "purge", "--yes").CombinedOutput(); err != nil {
			t.Errorf("purge: %v\n%s", err, out)
		}
		if t.Failed() {
			text, _ := os.ReadFile(log)
			t.Logf("%s", text)
		}
	})
}
