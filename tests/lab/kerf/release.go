package kerf

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
)

// Release is a release of kerf with its kernel: 7 is kerf 0.7.0 on v7.0-mk7.
type Release int

// The releases that the mock plays.
const (
	MK2 Release = iota + 2
	MK3
	MK4 // the verb start replaces exec, and kerf chooses a console
	MK5
	MK6 // the options of a boot move to start, kill waits, and create has --static
	MK7 // the console has a new name, and create has --virtio

	Newest = MK7
)

// checkoutVariable names a checkout of github.com/multikernel/kerf, by its absolute path.
const checkoutVariable = "MKNET_KERF"

func (r Release) String() string { return fmt.Sprintf("0.%d.0", int(r)) }

// Console returns the name of the child's end of mktty.
func (r Release) Console() string {
	if r >= MK7 {
		return "ttyMK0"
	}
	return "mktty0"
}

// vsock returns the kernel's transport. No later change of it than that of mk5 is known.
func (r Release) vsock() model.Version {
	return []model.Version{model.MK2, model.MK3, model.MK4, model.MK5}[min(r, MK5)-MK2]
}

// Since returns the release for a test that needs at least the oldest one. That is the release of the real kerf in
// MKNET_KERF if it is new enough, and else the newest one of the mock.
func Since(t *testing.T, oldest Release) Release {
	if release := checkoutRelease(t); release >= oldest {
		return release
	}
	return Newest
}

// checkoutRelease returns the release of the real kerf, or 0 if there is none.
func checkoutRelease(t *testing.T) Release {
	checkout := os.Getenv(checkoutVariable)
	if checkout == "" {
		return 0
	}
	project, err := os.ReadFile(filepath.Join(checkout, "pyproject.toml"))
	if err != nil {
		t.Fatalf("%s must be the absolute path of a checkout of kerf: %v", checkoutVariable, err)
	}
	version := regexp.MustCompile(`(?m)^version = "0\.([5-9]|[1-9]\d)\.`).FindSubmatch(project)
	if version == nil {
		t.Fatalf("%s: the stand-in kernel needs kerf 0.5.0 or a later 0.x", checkout)
	}
	minor, err := strconv.Atoi(string(version[1]))
	netlab.Must(t, err)
	return Release(minor)
}
