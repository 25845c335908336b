//go:build upgrade

package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestDoctorNamesEachOldProgram(t *testing.T) {
	s := newSite(t)
	old := s.StartNames(t)
	s.Daemon = s.today.Daemon
	netlab.Contains(t, strings.Join(s.Doctor(t, "releases"), "\n"),
		"the running mknetd has", "restart mknetd", "reload the DNS proxy", s.Programs.CNI)
	t.Run("installed shim and agent", func(t *testing.T) {
		t.Setenv("PATH", filepath.Dir(s.Programs.Shim)+":"+os.Getenv("PATH"))
		netlab.Contains(t, strings.Join(s.Doctor(t, "releases"), "\n"), s.Programs.Shim, s.Programs.Agent)
	})
	s.Programs = s.today
	s.restart(t, s.Daemon)
	s.StartNames(t)
	netlab.Must(t, old.Stop())
	s.DoctorSilent(t)
}
