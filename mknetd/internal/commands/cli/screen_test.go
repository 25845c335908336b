package cli

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// openTerminal returns a terminal for the output of programs.
func openTerminal(t *testing.T) *os.File {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { master.Close() })
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	end, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { end.Close() })
	return end
}

func TestLayout(t *testing.T) {
	const text = "web  READY,degraded  dead-web\n" +
		"  DROP  eBPF from_container: egress of 10.66.0.2: acl drop by NetworkACL/wall spec.egress[0]\n" +
		"          $ iptables -t security -S MKNET-FROM, a command that is longer than the terminal is wide\n"
	const fitted = "web  READY,degraded  dead-web\n" +
		"  DROP  eBPF from_container: egress of 10.66.0.2: acl drop by NetworkACL/wall \n    spec.egress[0]\n" +
		"          $ iptables -t security -S MKNET-FROM, a command that is longer than the terminal is wide\n"
	end := openTerminal(t)
	t.Setenv("NO_COLOR", "1")
	if got := layout(end, text); got != fitted {
		t.Errorf("with NO_COLOR: %q", got)
	}
	t.Setenv("NO_COLOR", "")
	coloured := strings.NewReplacer(",degraded", ",\x1b[31mdegraded\x1b[0m", "DROP", "\x1b[31mDROP\x1b[0m").Replace(fitted)
	if got := layout(end, text); got != coloured {
		t.Errorf("on a terminal: %q", got)
	}
	if got := layout(&bytes.Buffer{}, text); got != text {
		t.Errorf("into a file: %q", got)
	}
}
