package migrate

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"mknet/internal/linux/uptime"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/restart"
)

// Refusal says why mknetd cannot take over the running endpoints.
type Refusal struct{ Cause, Step string }

func (r *Refusal) Error() string {
	return r.Cause + ". They keep their network and rules\n  -> " + r.Step
}

// Check returns a *Refusal if the kernel has objects that this release cannot take over. It changes nothing.
// Only root can see those objects.
func Check(cfg config.Config) error {
	if err := CheckFirstRelease(cfg); err != nil {
		return err
	}
	running, err := restart.Running(cfg.StateDir)
	if err != nil {
		return err
	}
	if len(running) > 0 && hasOldBuild(cfg.PinDir()) {
		return &Refusal{
			Cause: "this mknetd cannot take over the running endpoints of a release before 0.11: " + restart.Names(running),
			Step:  "stop their containers, jobs and children, or reboot",
		}
	}
	return nil
}

// hasOldBuild relies on the note in restart.Dir, to which each mknetd since release 0.10 adds its version before it
// sets its mark.
func hasOldBuild(pinDir string) bool {
	marks, _ := fs.Glob(os.DirFS(pinDir), "build-*")         // the pattern is valid
	release, _, _ := strings.Cut(restart.LastVersion(), "+") // later commits add a suffix
	isOld := release == "" || release == "0.10"
	return len(marks) > 0 && !slices.Contains(marks, "build-"+bpf.Build()) && isOld
}

// CheckFirstRelease returns a *Refusal if release 0.1 has run since the boot. No other release can remove its rules.
func CheckFirstRelease(cfg config.Config) error {
	refusal := &Refusal{Cause: "this mknetd cannot take over the endpoints of release 0.1", Step: "reboot"}
	if exists(cfg.PinDir(), "programs") {
		return refusal
	}
	bootID, err := uptime.BootID()
	if err != nil {
		return err
	}
	s, _, err := unconverted(cfg.StateDir, bootID)
	if errors.Is(err, fs.ErrPermission) { // a user runs `config check`
		return nil
	}
	if s != nil && len(s.endpoints) > 0 {
		return refusal
	}
	return err
}
