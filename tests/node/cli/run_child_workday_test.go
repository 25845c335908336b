//go:build twokernel

package cli

import (
	"flag"
	"fmt"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
)

var childKernel = flag.String("child-kernel", "6.1", "directory of bin/kernels with the kernel of the children")

// TestChildrenLoseNoWork plays the stories with a real kernel for each run.
func TestChildrenLoseNoWork(t *testing.T) {
	d := newDesk(t)
	netlab.Shell(t, fmt.Sprintf(`set -e; cd %q; install vhost-device-vsock /usr/local/bin
		cp -r kernels/%s %s/kernel; chmod -R a+rX %[3]s/kernel`, filepath.Dir(d.Daemon), *childKernel, d.Dir))
	d.playWorkdays(t, "--child --kernel "+d.Dir+"/kernel")
}
