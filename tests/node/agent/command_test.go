package agent

import (
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// completeSystem fails unless the child has all that a workload expects.
const completeSystem = `
ping -c1 -W60 ` + netlab.InternetAddr + `
ping -c1 -W60 localhost
ping -c1 -W60 "$(hostname)"
test -d /proc/1 -a -d /sys/class -a -c /dev/pts/ptmx -a -c /dev/urandom -a -e /dev/fd/1 -a -e /dev/stdout
touch /run/a /tmp/a /dev/shm/a
cat /etc/resolv.conf
echo "host=$(hostname) gateway=$MKNET_GATEWAY path=$PATH"
`

func testFirstProcessCompletesAnyRoot(t *testing.T, n *node.Node) {
	const readOnly = "; mount -n -o remount,bind,ro ."
	const image = "mkdir -p proc sys dev run/app tmp etc; echo kept > etc/motd; "
	const imageIsWhole = "grep kept /etc/motd; touch /run/app/pid"
	for _, tt := range []struct{ name, prepare, check string }{
		{"empty", "true", ""},
		{"empty and read-only", "true" + readOnly, ""},
		{"image", image + "touch proc/.keep sys/.keep; ln -s /none/hosts etc/hosts", imageIsWhole + " /etc/new"},
		{"read-only without resolv.conf", image + "true" + readOnly, imageIsWhole},
		{"read-only with empty files", image + "touch etc/resolv.conf etc/hosts" + readOnly, imageIsWhole},
		{"read-only with a dangling link", image + "ln -s ../run/x/y etc/resolv.conf" + readOnly, imageIsWhole},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newChild(t, n)
			c.script(t, "job", completeSystem+tt.check+"\nexit 42")
			c.boot(t, tt.prepare+"; start "+run+"-- /shared/job")
			c.startShim(t)
			c.wantReported(t, 42)
			netlab.Contains(t, c.read("console"), nameserver, "host=web gateway="+c.ep.Gateway.String(), ":/usr/bin:")
			if strings.Contains(c.read("console"), "level=WARN") {
				t.Error("the agent warns")
			}
		})
	}
}

func testStatusIsThatOfAShell(t *testing.T, n *node.Node) {
	for _, tt := range []struct {
		command string
		want    int
	}{
		{"sh -c true", 0},
		{"sh -c 'kill -KILL $$'", 137},
		{"missing", 127},
		{"/shared/cmdline", 126},
	} {
		t.Run(tt.command, func(t *testing.T) {
			c := newChild(t, n)
			c.boot(t, "start "+run+"-- "+tt.command)
			c.startShim(t)
			c.wantReported(t, tt.want)
		})
	}
}

// The command leaves an orphan that ends, and a daemon that does not. Then it waits for a signal.
const parentOfOrphans = `
(true & echo $! > $1/orphan)
while [ -e /proc/$(cat $1/orphan) ]; do sleep 0.05; done
(setsid sh -c "trap 'echo daemon ends; exit' TERM; echo daemon runs; while :; do sleep 0.05; done" &)
trap 'echo got HUP' HUP
trap 'exit 7' TERM
echo waiting
while :; do sleep 0.05; done`

func TestSignalsAndOrphans(t *testing.T) {
	suite.Quick(t)
	n := node.New(t)
	for name, start := range map[string]func(*testing.T, *child){
		"PID 1":            func(t *testing.T, c *child) { c.boot(t, "start "+run+"-- /shared/job /shared") },
		"ordinary process": func(t *testing.T, c *child) { c.startAgent(t, "--", c.dir+"/job", c.dir) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newChild(t, n)
			c.script(t, "job", parentOfOrphans)
			mounts := netlab.Run(t, "cat", "/proc/self/mounts")
			start(t, c)
			c.startShim(t)
			c.await(t, "console", "waiting\n")
			c.await(t, "console", "daemon runs")
			c.first.Signal(syscall.SIGHUP)
			c.await(t, "console", "got HUP")
			c.first.Signal(syscall.SIGTERM)
			c.wantReported(t, 7)
			netlab.Contains(t, c.read("console"), "daemon ends")
			if after := netlab.Run(t, "cat", "/proc/self/mounts"); after != mounts {
				t.Errorf("the mounts of the host have changed:\n%s", after)
			}
		})
	}
}

func testSignalBeforeTheNetworkIsUp(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	c.boot(t, "start "+run+"-- sh -c 'echo started'")
	c.await(t, "console", "listening")
	c.first.Signal(syscall.SIGTERM)
	c.wantExit(t, 143)
	if strings.Contains(c.read("console"), "started") {
		t.Error("the command has started without a network")
	}
}

func testStatusWaitsForAShim(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	c.boot(t, "start "+run+"-- sh -c 'echo waiting; until [ -e /shared/go ]; do sleep 0.05; done; exit 3'")
	c.startShim(t)
	c.await(t, "console", "waiting\n")
	netlab.Must(t, c.shim.Stop())
	c.await(t, "console", "session ended")
	c.script(t, "go", "")
	c.await(t, "console", "command ended")
	c.startShim(t)
	c.wantReported(t, 3)
}

// At Ctrl-C a runtime ends the shim, and then the child. The open connection has nobody to take its FIN.
func testStoppedAgentDoesNotWaitForAShim(t *testing.T, n *node.Node) {
	for name, job := range map[string]string{
		"the command runs":      "exec nc " + netlab.InternetAddr + " 8080 -e /shared/client",
		"the command has ended": "echo waiting; until [ -e /shared/go ]; do sleep 0.05; done; exit 143",
	} {
		t.Run(name, func(t *testing.T) {
			var l net.Listener
			var err error
			n.Internet.Do(t, func() { l, err = net.Listen("tcp", netlab.At(netlab.InternetAddr, 8080)) })
			netlab.Must(t, err)
			defer l.Close()
			c := newChild(t, n)
			c.script(t, "client", "echo waiting >&2; exec sleep 600")
			c.script(t, "job", job)
			c.boot(t, "start "+run+"-- /shared/job")
			c.startShim(t)
			c.await(t, "console", "waiting\n")
			netlab.Must(t, c.shim.Stop())
			if name == "the command has ended" {
				c.script(t, "go", "")
				c.await(t, "console", "command ended")
			}
			c.first.Signal(syscall.SIGTERM)
			c.wantExit(t, 143)
			netlab.Contains(t, c.read("console"), `msg="no shim has got the exit status" stopped=true`)
		})
	}
}

// As in `mk-agent run -- COMMAND 2>&1 | head`.
func testStatusOutlivesTheReaderOfTheLog(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	reader, log, err := os.Pipe()
	netlab.Must(t, err)
	defer log.Close()
	netlab.Must(t, reader.Close())
	cmd := c.command(t, "start "+run+"-- yes 2>&1")
	cmd.Stdout = log
	c.start(t, cmd)
	c.startShim(t)
	c.wantExit(t, 141)
	c.await(t, "shim.log", "exited: 141")
}

func testNoSignalCrashesTheFirstProcess(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	c.script(t, "job", "for signal in ILL TRAP ABRT BUS FPE SEGV STKFLT SYS; do kill -$signal 1; done; exit 9")
	c.boot(t, "start "+run+"-- /shared/job")
	c.startShim(t)
	c.wantReported(t, 9)
}

// The peer reads nothing until the command has ended, so most of the answer is still in the child.
func testLastAnswerArrives(t *testing.T, n *node.Node) {
	const size = 300_000
	c := newChild(t, n)
	c.Run(t, "sh", "-c", "echo 4096 4000000 4000000 > /proc/sys/net/ipv4/tcp_wmem")
	var l net.Listener
	var err error
	n.Internet.Do(t, func() { l, err = net.Listen("tcp", netlab.At(netlab.InternetAddr, 8080)) })
	netlab.Must(t, err)
	defer l.Close()
	c.script(t, "job", fmt.Sprintf("nc %s 8080 -e head -c %d /dev/zero; echo written", netlab.InternetAddr, size))
	c.boot(t, "start "+run+"-- /shared/job")
	c.startShim(t)
	c.await(t, "console", "written")
	conn, err := l.Accept()
	netlab.Must(t, err)
	defer conn.Close()
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	if got, err := io.Copy(io.Discard, conn); got != size || err != nil {
		t.Errorf("got %d bytes, %v; want %d", got, err, size)
	}
	c.wantReported(t, 0)
}

func testCtrlCOnTheConsole(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	netlab.Must(t, err)
	defer keyboard.Close()
	netlab.Must(t, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	netlab.Must(t, err)
	console, err := os.OpenFile("/dev/pts/"+strconv.Itoa(int(number)), os.O_RDWR|unix.O_NOCTTY, 0)
	netlab.Must(t, err)
	defer console.Close()

	cmd := c.command(t, "start "+run+`-- cat /dev/tty`)
	cmd.Stdin = console
	c.start(t, cmd)
	c.startShim(t)
	fmt.Fprintln(keyboard, "hello")
	c.await(t, "console", "hello")
	fmt.Fprint(keyboard, "\x03")
	c.wantReported(t, 130)
}
