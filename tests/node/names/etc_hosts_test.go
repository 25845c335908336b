package names

import (
	"errors"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestRunningListsFollowEtcHosts(t *testing.T) {
	const inDNS, first, second, third = "203.0.113.40", "203.0.113.41", "203.0.113.42", "10.200.0.43"
	l := newLab(t)
	l.set("db.test", inDNS)
	netlab.Must(t, unix.Mount(netlab.WriteFile(t, first+" db.test\n"), "/etc/hosts", "", unix.MS_BIND, ""))
	defer func() { netlab.Must(t, unix.Unmount("/etc/hosts", unix.MNT_DETACH)) }()
	write := func(text string) { netlab.Must(t, os.WriteFile("/etc/hosts", []byte(text), 0o600)) }
	b := l.box(t)
	b.edit("allow", "db.test:80")
	moves := func(from, to string) {
		t.Helper()
		netlab.Eventually(t, node.Patience, func() error {
			if said := l.Command("trace", b.Name, "db.test:80"); !strings.Contains(said, to+" answers") {
				return errors.New(said)
			}
			return nil
		})
		b.resolves("db.test")
		b.reaches(80, to)
		b.isRefused(80, from)
	}
	moves(inDNS, first)
	write(second + " db.test\n")
	moves(first, second)

	l.Stop(t)
	write(third + " db.test\n")
	l.Start(t)
	moves(second, third)
	write("")
	moves(third, inDNS)
}
