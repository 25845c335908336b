package resolver

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/datapath/learned"
	"mknet/mknetd/internal/listed"
)

// child is the parent's end of a worker.
type child struct {
	pid     int
	conn    net.Conn // close it, and the worker finishes its queries and ends
	lock    learned.Lock
	pin     os.FileInfo // of the map learned, which is new after a purge
	servers []netip.AddrPort
}

// startChild starts a worker. The error is os.ErrNotExist if no rule has had a name yet.
func startChild(mapsDir string, s *sockets, settings Settings) (*child, error) {
	pin, err := os.Stat(filepath.Join(mapsDir, "learned"))
	if err != nil {
		return nil, err
	}
	maps, err := learned.Open(mapsDir)
	if err != nil {
		return nil, err
	}
	defer maps.Close()
	var pinned []*ebpf.Map
	for i, name := range []string{"host_programs", "policy_conntrack", "policy_overflow"} {
		m, err := ebpf.LoadPinnedMap(filepath.Join(mapsDir, name), &ebpf.LoadPinOptions{ReadOnly: i > 0})
		if err != nil {
			return nil, fmt.Errorf("map %s: %w", name, err)
		}
		defer m.Close()
		pinned = append(pinned, m)
	}
	stub, err := listed.Stub(pinned[0])
	if err != nil {
		return nil, fmt.Errorf("load the program that asks the policy: %w", err)
	}
	defer stub.Close()

	c := &child{pin: pin, servers: settings.Servers}
	if c.lock.File, err = os.OpenFile(fmt.Sprint("/proc/self/fd/", s.lock.Fd()), os.O_RDWR, 0); err != nil {
		return nil, err
	}
	err = c.spawn(int(s.udp.Fd()), int(s.tcp.Fd()), int(c.lock.Fd()), stub.FD(), maps.Learned.FD(), maps.Names.FD(), pinned[1].FD(), pinned[2].FD())
	if err != nil {
		return nil, errors.Join(err, c.lock.Close())
	}
	c.send(orders{settings, maps.Secret})
	return c, nil
}

// spawn starts the process with the descriptors from fdUDP on.
func (c *child) spawn(descriptors ...int) error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "worker"), os.NewFile(uintptr(pair[1]), "parent")
	defer ours.Close()
	defer theirs.Close()
	if c.conn, err = net.FileConn(ours); err != nil {
		return err
	}
	files := []uintptr{theirs.Fd(), os.Stderr.Fd(), os.Stderr.Fd(), theirs.Fd()}
	for _, fd := range descriptors {
		files = append(files, uintptr(fd))
	}
	// This path is the running build, even after an upgrade has replaced the file.
	c.pid, err = syscall.ForkExec("/proc/self/exe", []string{WorkerName}, &syscall.ProcAttr{
		Dir: "/", Env: []string{"GOMAXPROCS=2", "GOGC=300"}, Files: files, Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return errors.Join(fmt.Errorf("start %s: %w", WorkerName, err), c.conn.Close())
	}
	return nil
}

// send hangs up if the worker does not take the message. Then it ends and is replaced.
func (c *child) send(message any) {
	if c.conn.SetWriteDeadline(time.Now().Add(controlTime)) != nil || json.NewEncoder(c.conn).Encode(message) != nil {
		c.conn.Close()
	}
}

func (c *child) setServers(servers []netip.AddrPort) {
	if !slices.Equal(servers, c.servers) {
		c.servers = servers
		c.send(servers)
	}
}

// listen passes on the worker's problems, until one side hangs up.
func (c *child) listen(report func(Problem)) {
	lines := bufio.NewScanner(c.conn)
	lines.Buffer(nil, 4096)
	for lines.Scan() {
		var p Problem
		if json.Unmarshal(lines.Bytes(), &p) == nil {
			report(p)
		}
	}
}
