package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// mknetd does not start if it would do harm, and says why. The existing endpoint is not
// affected.
func TestRefusedStart(t *testing.T) {
	const foreign = "172.30.0.0/24" // overlaps the pool
	// The default pool would skip that range.
	n := node.New(t, "childPool: 172.30.0.0/16")
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	refused := func(why ...string) {
		t.Helper()
		out, err := netlab.Try(n.Programs.Daemon, "serve", "--config", n.Config)
		netlab.Contains(t, fmt.Sprint(err, out), append(why, "exit status")...)
	}
	named := func(checks string, words ...string) { // without mknetd, the check "kernel" takes seconds
		t.Helper()
		netlab.Contains(t, strings.Join(n.Doctor(t, checks), "\n"), words...)
	}
	refused("mknetd still runs")

	netlab.Run(t, "ip", "route", "add", foreign, "via", netlab.InternetAddr)
	netlab.Eventually(t, node.Patience, func() error { // mknetd notices the route a moment later
		if _, err := n.CNI(t, node.Call{Verb: "STATUS"}); err == nil || !strings.Contains(err.Error(), foreign) {
			return fmt.Errorf("STATUS beside an overlapping route: %w", err)
		}
		return nil
	})
	_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c2", Netns: netlab.New(t).Path(), IfName: "eth0"})
	if err == nil || !strings.Contains(err.Error(), foreign) {
		t.Errorf("ADD beside an overlapping route: %v", err)
	}
	n.Kill(t)
	named("daemon,pools", "mknetd does not run", "overlaps route "+foreign)
	netlab.Run(t, "ip", "route", "del", foreign)
	if err := os.RemoveAll(n.Socket); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/etc/passwd", n.Socket); err != nil {
		t.Fatal(err)
	}
	refused(n.Socket)
	named("disks", n.Socket+" is not a socket")
	if err := os.Remove(n.Socket); err != nil {
		t.Fatal(err)
	}

	state := n.Dir + "/state"
	for _, flags := range []uintptr{unix.MS_BIND, unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY} {
		if err := unix.Mount(state, state, "", flags, ""); err != nil {
			t.Fatal(err)
		}
	}
	refused(state, "read-only file system")
	named("disks", state, "read-only")
	if err := unix.Unmount(state, 0); err != nil {
		t.Fatal(err)
	}

	n.Start(t)
	if got := n.Endpoint(t, ep.Generation); got == nil || got.Address != ep.Address || len(got.Degraded) > 0 {
		t.Errorf("after all that the record is %v", got)
	}
	if err := n.Check(t, ep); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	if err := n.Del(t, ep); err != nil {
		t.Error(err)
	}
	n.DoctorSilent(t)
}
