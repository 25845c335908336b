package agent

import (
	"os"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

func TestUsedTokenStaysRefused(t *testing.T) {
	n := node.New(t)
	for _, tt := range []struct{ name, before, after string }{
		{"/run mounted late", "true", "mount -n -t tmpfs run state"},
		{"read-only /run", "mount -n -t tmpfs -o ro run state", "true"},
		{"state file removed", "true", "rm state/token-*"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newChild(t, n)
			netlab.Must(t, os.Mkdir(c.dir+"/state", 0o700))
			t.Cleanup(func() { _, _ = netlab.Try("umount", "-n", c.dir+"/state") }) // not every case mounts
			netlab.Run(t, "sh", "-ec", `cd "$0"; `+tt.before, c.dir)
			c.startAgent(t)
			c.startShim(t)
			c.awaitOnline(t)
			netlab.Run(t, "sh", "-ec", `cd "$0"; `+tt.after, c.dir)

			c.first.Kill()
			c.Run(t, "ip", "link", "del", "mkn0")
			c.startAgent(t)
			c.awaitOnline(t)

			c.startShim(t, "--token", c.dir+"/token.first")
			if !process.Until(node.Patience, c.shim.Ended) || c.shim.ProcessState.ExitCode() != 8 {
				t.Error("a shim with the used token did not end with 8, authentication failed")
			}
		})
	}
}
