//go:build compat

package compat

import (
	"syscall"
	"testing"

	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

// Today's mknetd knows the mk-shim of each release, from that release's record, and kills a paused one.
// One that runs ends by itself, and does not bind again.
func TestShimOfEachReleaseLosesItsChild(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			s.restart(t, s.today.Daemon)
			shim := s.child.Shim
			netlab.Must(t, shim.Pause())
			defer shim.Kill()
			gen := s.child.Endpoint.Generation
			unbind := func() {
				netlab.Must(t, s.Client(t).Unbind(t.Context(), gen, api.UnbindRequest{Sandbox: s.child.Sandbox}))
			}
			unbind()
			shim.Signal(syscall.SIGCONT) // a survivor then ends by itself
			if err := shim.Wait(); shim.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.Errorf("the shim ended with %v, want SIGKILL", err)
			}

			s.child.StartShim(t)
			for _, takeAway := range []func(){func() { s.child.StartShim(t) }, unbind} {
				s.child.WaitLink(t)
				running := s.child.Shim
				takeAway()
				if err := running.Wait(); running.ProcessState.ExitCode() != mkshim.ExitGone {
					t.Errorf("the running shim ended with %v, want code 13", err)
				}
			}
			if b := s.Endpoint(t, gen).Binding; b != nil {
				t.Errorf("the endpoint is bound again: %+v", b)
			}
		})
	}
}
