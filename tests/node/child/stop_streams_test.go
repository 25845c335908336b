package child

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

var blockedStreams = []string{
	"nothing", "stdout", "stderr", "both outputs", "stdin", "report", "TCP socket", "terminal", "terminal by Ctrl-S",
}

// streams has the test's ends of a job's streams. The test reads none of them unless it says so.
type streams struct {
	peer  *os.File // the reading end of the pipe, or the master of the terminal
	block func()
}

// connectStreams gives a command the stream that block will fill or stop.
func connectStreams(t *testing.T, cmd *exec.Cmd, blocked string) streams {
	switch blocked {
	case "nothing":
		return streams{block: func() {}}
	case "TCP socket":
		cmd.Stdout = unreadSocket(t)
		cmd.Stderr = cmd.Stdout
		return streams{block: func() {}} // the job fills it
	case "terminal", "terminal by Ctrl-S":
		return connectTerminal(t, cmd, blocked != "terminal")
	}
	reader, writer, err := os.Pipe()
	netlab.Must(t, err)
	closeAtEnd(t, reader, writer)
	switch blocked {
	case "stdout":
		cmd.Stdout = writer
	case "stderr":
		cmd.Stderr = writer
	case "both outputs":
		cmd.Stdout = writer
		cmd.Stderr = writer
	case "stdin":
		zeros, err := os.Open("/dev/zero")
		netlab.Must(t, err)
		closeAtEnd(t, zeros)
		cmd.Stdin = zeros
	case "report":
		cmd.ExtraFiles = []*os.File{writer}
	}
	return streams{peer: reader, block: func() { fill(t, writer) }}
}

func connectTerminal(t *testing.T, cmd *exec.Cmd, byKey bool) streams {
	master, slave := netlab.Terminal(t)
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.SysProcAttr.Setctty = true
	cmd.SysProcAttr.Ctty = unix.Stdout
	if byKey { // with the terminal as its input, the job's own terminal would get the key
		return streams{peer: master, block: func() { press(t, master, "\x13") }}
	}
	cmd.Stdin = slave
	return streams{peer: master, block: func() { fill(t, slave) }}
}

func press(t *testing.T, master *os.File, keys string) {
	_, err := master.WriteString(keys)
	netlab.Must(t, err)
}

// unreadSocket returns a connection with small buffers that its server never accepts.
func unreadSocket(t *testing.T) *os.File {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	netlab.Must(t, err)
	t.Cleanup(func() { server.Close() })
	conn, err := net.DialTCP("tcp", nil, server.Addr().(*net.TCPAddr))
	netlab.Must(t, err)
	defer conn.Close()
	netlab.Must(t, conn.SetWriteBuffer(4096))
	file, err := conn.File()
	netlab.Must(t, err)
	closeAtEnd(t, file)
	return file
}

// fill writes spaces until a pipe or terminal is full. It opens the file again, so the job's descriptor still blocks.
func fill(t *testing.T, file *os.File) {
	const flags = unix.O_WRONLY | unix.O_NONBLOCK | unix.O_NOCTTY | unix.O_CLOEXEC
	fd, err := unix.Open(fmt.Sprint("/proc/self/fd/", file.Fd()), flags, 0)
	netlab.Must(t, err)
	defer unix.Close(fd)
	page := bytes.Repeat([]byte(" "), os.Getpagesize())
	for err == nil || errors.Is(err, unix.EINTR) {
		_, err = unix.Write(fd, page)
	}
	if !errors.Is(err, unix.EAGAIN) {
		t.Fatal(err)
	}
}

func closeAtEnd(t *testing.T, files ...*os.File) {
	for _, file := range files {
		t.Cleanup(func() { file.Close() })
	}
}
