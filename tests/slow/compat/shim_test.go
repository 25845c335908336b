//go:build compat

package compat

import (
	"syscall"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

// Today's mknetd knows the mk-shim of each release, from that release's record, and kills a paused one.
func TestPausedShimOfEachReleaseIsKilled(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			s.restart(t, s.today.Daemon)
			shim := s.child.Shim
			shim.Signal(syscall.SIGSTOP)
			defer shim.Kill()
			netlab.Must(t, s.Client(t).Unbind(t.Context(), s.child.Endpoint.Generation, api.UnbindRequest{Sandbox: s.child.Sandbox}))
			shim.Signal(syscall.SIGCONT) // a survivor then ends by itself
			if err := shim.Wait(); shim.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.Errorf("the shim ended with %v, want SIGKILL", err)
			}
		})
	}
}
