package cli

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// terminal runs one command on a pty.
type terminal struct {
	keyboard, device *os.File
	cmd              *exec.Cmd

	mu     sync.Mutex
	output []byte
}

func newTerminal(t *testing.T) *terminal {
	keyboard, device := netlab.Terminal(t)
	term := &terminal{keyboard: keyboard, device: device}
	go func() { _, _ = io.Copy(term, keyboard) }() // until the device is closed
	term.resize(t, 100, 24)
	return term
}

func (term *terminal) Write(b []byte) (int, error) {
	term.mu.Lock()
	defer term.mu.Unlock()
	term.output = append(term.output, b...)
	return len(b), nil
}

func (term *terminal) resize(t *testing.T, width, height uint16) {
	netlab.Must(t, unix.IoctlSetWinsize(int(term.device.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: height}))
}

func (term *terminal) modes(t *testing.T) unix.Termios {
	modes, err := unix.IoctlGetTermios(int(term.device.Fd()), unix.TCGETS)
	netlab.Must(t, err)
	return *modes
}

func (term *terminal) start(t *testing.T, n *node.Node, args ...string) {
	term.cmd = exec.CommandContext(t.Context(), n.Daemon, append(args, "--config", n.Config)...)
	term.cmd.Stdin, term.cmd.Stdout, term.cmd.Stderr = term.device, term.device, term.device
	term.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	netlab.Must(t, term.cmd.Start())
}

func (term *terminal) press(t *testing.T, keys string) {
	_, err := term.keyboard.WriteString(keys)
	netlab.Must(t, err)
}

var erasures = strings.NewReplacer("\x1b[2K", "", "\x1b[J", "", "\r", "")

// await waits until the current page or a later one matches. It calls meanwhile before each look.
func (term *terminal) await(t *testing.T, pattern string, meanwhile ...func()) {
	t.Helper()
	first := -1 // a rate shows on one page only, which may come between two looks
	netlab.Eventually(t, node.Patience, func() error {
		for _, f := range meanwhile {
			f()
		}
		term.mu.Lock()
		defer term.mu.Unlock()
		pages := strings.Split(erasures.Replace(string(term.output)), "\x1b[H")
		if first < 0 {
			first = len(pages) - 1
		}
		if !slices.ContainsFunc(pages[first:], regexp.MustCompile(pattern).MatchString) {
			return fmt.Errorf("want %q, the terminal shows\n%s", pattern, pages[len(pages)-1])
		}
		return nil
	})
}

func TestTopInATerminal(t *testing.T) {
	n := node.New(t, node.PodPool)
	allowed, denied := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80"), netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81")
	n.AddWorkload(t, "tap", "a-idle", nil)
	busy := n.BootWorkload(t, "tap", "busy", node.WithPolicy(node.RejectAllBut(80)))
	refused := n.BootWorkload(t, "veth", "refused", node.WithPolicy(node.RejectAllBut(80)))
	work := func() {
		netlab.MustConnect(t, busy.Namespace, allowed)
		refused.Rejected(t, "tcp", denied)
	}
	const some = ` +[\d.]*[1-9][\d.]*k?`
	term := newTerminal(t)
	term.start(t, n, "top", "--interval", "200ms")
	term.await(t, `^3 of 3 by bytes.*\nNAME +SENT +RECV +FLOWS +DENIED +LAST DENIED +DROPS .*\nbusy`+some+some+some+` +0 .*\nrefused +\S+ +\S+ +0`+some+` +198.51.100.1`+some+` .*\na-idle +0 +0 +- +- `, work)
	term.press(t, "sss")
	term.await(t, `by denials.*\n.*\nrefused `, work)
	term.resize(t, 36, 3)
	term.await(t, `^1 of 3 .{0,29}\nNAME +SENT +RECV +FLOWS +DENIED\nrefused.{0,29}$`, work)
	n.Stop(t)
	term.await(t, `^old figures: `)
	n.Start(t)
	term.await(t, `^1 of 3 `)
	term.press(t, "q")
	netlab.Must(t, term.cmd.Wait())

	for name, end := range map[string]func(*terminal){
		"q":       func(term *terminal) { term.press(t, "q") },
		"Ctrl-C":  func(term *terminal) { term.press(t, "\x03") },
		"SIGTERM": func(term *terminal) { netlab.Must(t, term.cmd.Process.Signal(syscall.SIGTERM)) },
	} {
		term := newTerminal(t)
		before := term.modes(t)
		term.start(t, n, "top", "--interval", "100ms")
		term.await(t, `NAME`)
		end(term)
		term.await(t, `\x1b\[\?25h\x1b\[\?1049l$`) // the cursor and the shell's screen are back
		if err := term.cmd.Wait(); err != nil || term.modes(t) != before {
			t.Errorf("after %s: %v, and the terminal's modes are %+v, want %+v", name, err, term.modes(t), before)
		}
	}

	term = newTerminal(t)
	term.start(t, n, "top", "--pages", "1", "--sort", "name", "--limit", "1")
	term.await(t, `^1 of 3 by name, per second\nNAME.*\na-idle .*\n$`)
	netlab.Must(t, term.cmd.Wait())
}
