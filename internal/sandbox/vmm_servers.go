package sandbox

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job/exitstatus"
	"mknet/internal/text/quote"
)

const (
	// maxServerOutputBytes limits the part of a server's output that we keep. A child can cause any amount.
	maxServerOutputBytes = 4 << 10
	// serverOutputTime limits the wait for an ended server's output. Its children may keep the pipe open.
	serverOutputTime = time.Second
)

// startedServer shows a server's output only if that server fails. Each server complains when the launcher ends,
// and that would hide the launcher's error.
type startedServer struct {
	name   string
	output chan []byte
}

func watchServer(name string, output *os.File) *startedServer {
	s := &startedServer{name: name, output: make(chan []byte, 1)}
	go func() {
		defer output.Close()
		first, _ := io.ReadAll(io.LimitReader(output, maxServerOutputBytes)) // a pipe only ends
		s.output <- first
		_, _ = io.Copy(io.Discard, output)
	}()
	return s
}

func (s *startedServer) failure(how syscall.WaitStatus) error {
	var words strings.Builder
	select {
	case output := <-s.output:
		for line := range strings.Lines(string(output)) {
			words.WriteString("\n  | " + quote.Line(strings.TrimSpace(line)))
		}
	case <-time.After(serverOutputTime):
	}
	return fmt.Errorf("%s has ended with status %d%s", s.name, exitstatus.Of(how), words.String())
}

// startServers returns the servers by their PIDs.
func (c Command) startServers() (map[int]*startedServer, error) {
	servers := map[int]*startedServer{}
	for _, s := range c.VMM.Servers {
		reader, output, err := os.Pipe()
		if err != nil {
			return nil, err
		}
		pid, err := c.startServer(s, output)
		output.Close()
		if err != nil {
			return nil, err
		}
		servers[pid] = watchServer(s.Args[0], reader)
	}
	for _, s := range c.VMM.Servers {
		for _, socket := range s.Sockets {
			if err := awaitListener(socket, servers); err != nil {
				return nil, err
			}
		}
	}
	return servers, sealSockets()
}

func (c Command) startServer(s Server, output *os.File) (int, error) {
	attr := c.processAttributes(0, output.Fd(), output.Fd())
	attr.Sys.AmbientCaps = s.Capabilities
	if s.Inherited != "" {
		socket, err := listeningSocket(s.Inherited)
		if err != nil {
			return 0, err
		}
		defer socket.Close()
		attr.Files = append(attr.Files, socket.Fd())
	}
	link := "/dev/" + filepath.Base(s.Args[0]) // gives the process its name
	if err := os.Symlink(fmt.Sprint("/proc/self/fd/", s.program.Fd()), link); err != nil {
		return 0, err
	}
	defer os.Remove(link)
	pid, err := syscall.ForkExec(link, s.Args, attr)
	if err != nil {
		return 0, fmt.Errorf("start %s: %w", s.Args[0], err)
	}
	return pid, nil
}

// raiseOpenFiles raises the limit of open files, and returns it. virtiofsd keeps a descriptor for each file in the
// child's cache, and a connector keeps one for each socket.
func raiseOpenFiles() uint64 {
	const wanted = 1 << 20 // the default of fs.nr_open
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit)                     // it fails only for a wrong address
	for _, most := range []uint64{max(limit.Max, wanted), limit.Max} { // root may not raise it in many containers
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: most, Max: most}); err == nil {
			return most
		}
	}
	return limit.Cur
}

// awaitListener does not connect, because such a server takes only one client.
func awaitListener(socket string, servers map[int]*startedServer) error {
	table, err := os.Open("/proc/net/unix")
	if err != nil {
		return err
	}
	defer table.Close()
	for !slices.Contains(socketTable{table}.listeners(), socket) {
		var how syscall.WaitStatus
		if pid, _ := syscall.Wait4(-1, &how, unix.WNOHANG, nil); servers[pid] != nil {
			return servers[pid].failure(how)
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}
