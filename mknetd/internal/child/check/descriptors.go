package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/lazyre"
	"mknet/spec/fdpass"
)

// closeTime is how long mknetd may take to close a descriptor. A long wait would let Go's finalizers hide a leak.
const closeTime = 10 * time.Second

// descriptor is an entry of /proc/PID/fd.
type descriptor struct{ number, target string }

// kind returns the target without its numbers, such as "socket:[]".
func (d descriptor) kind() string { return digits().ReplaceAllString(d.target, "") }

var digits = lazyre.New(`[0-9]+`)

type descriptorSet = map[descriptor]bool

// descriptors finds the descriptors that mknetd keeps for the check's endpoints. A mere count would not do: mknetd
// opens some files at their first use, and serves other clients meanwhile.
type descriptors struct {
	pid                      int // mknetd's
	atStart, afterFirstRound descriptorSet
	err                      error // it fails only the step descriptors
}

func newDescriptors(socket string) *descriptors {
	d := &descriptors{}
	d.pid, d.err = serverPID(socket)
	if d.err == nil {
		d.atStart, d.err = d.list()
	}
	return d
}

func (d *descriptors) endFirstRound() {
	if d.err == nil {
		d.afterFirstRound, d.err = d.list()
	}
}

func (c *checker) checkDescriptors(ctx context.Context) error {
	d := c.descriptors
	if d.err != nil {
		return d.err
	}
	names := []string{"/dev/net/tun"}
	for _, a := range c.attachments {
		names = append(names, fmt.Sprintf("net:[%d]", a.ns.ID().Inode), a.endpoint.Generation.Short())
	}
	kept, err := d.list()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, closeTime)
	defer cancel()
	return eventually(ctx, func() error { // the descriptors of other clients' calls drop out
		now, err := d.list()
		if err != nil {
			return err
		}
		maps.DeleteFunc(kept, func(fd descriptor, _ bool) bool { return d.atStart[fd] || !now[fd] })
		if leaks := d.leaks(kept, names); len(leaks) > 0 {
			return fmt.Errorf("mknetd (pid %d) keeps these descriptors:\n%s", d.pid, strings.Join(leaks, "\n"))
		}
		return nil
	})
}

// leaks returns those new descriptors that have one of these names, or are of a kind that each round has added.
func (d *descriptors) leaks(added descriptorSet, names []string) (leaks []string) {
	ofFirstRound := map[string]bool{}
	ofSecondRound := map[string]bool{}
	for fd := range added {
		if d.afterFirstRound[fd] {
			ofFirstRound[fd.kind()] = true
		} else {
			ofSecondRound[fd.kind()] = true
		}
	}
	for fd := range added {
		named := slices.ContainsFunc(names, func(name string) bool { return strings.Contains(fd.target, name) })
		if named || (ofFirstRound[fd.kind()] && ofSecondRound[fd.kind()]) {
			leaks = append(leaks, fd.number+" -> "+fd.target)
		}
	}
	slices.Sort(leaks)
	return leaks
}

// list returns mknetd's descriptors, without its connections to living clients.
func (d *descriptors) list() (descriptorSet, error) {
	dir := fmt.Sprint("/proc/", d.pid)
	entries, err := os.ReadDir(dir + "/fd")
	if err != nil {
		return nil, fmt.Errorf("mknetd has restarted, or is in another PID namespace: %w", err)
	}
	all := descriptorSet{}
	for _, entry := range entries {
		target, err := os.Readlink(dir + "/fd/" + entry.Name())
		if err == nil {
			all[descriptor{entry.Name(), target}] = true
		} else if !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	living, err := livingConnections(dir)
	maps.DeleteFunc(all, func(fd descriptor, _ bool) bool { return living[fd.target] })
	return all, err
}

// livingConnections returns the Unix sockets with an open peer, in the namespace of the process at dir. Such a peer
// holds a third reference, until unix_release_sock in net/unix/af_unix.c drops it.
func livingConnections(dir string) (map[string]bool, error) {
	files, err := procfs.NewFS(dir)
	if err != nil {
		return nil, err
	}
	sockets, err := files.NetUNIX()
	if err != nil {
		return nil, err
	}
	living := map[string]bool{}
	for _, s := range sockets.Rows {
		living[fmt.Sprintf("socket:[%d]", s.Inode)] = s.RefCount > 2
	}
	return living, nil
}

// serverPID returns the process that listens on a Unix socket.
func serverPID(socket string) (pid int, err error) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	err = fdpass.Control(conn.(*net.UnixConn), func(fd int) error {
		peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		pid = int(peer.Pid)
		return err
	})
	return pid, err
}
