package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/text/lazyre"
	"mknet/spec/api"
	"mknet/spec/endpoint"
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

func newDescriptors(pid int) *descriptors {
	d := &descriptors{pid: pid}
	d.atStart, d.err = d.list()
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
		if err := c.forgetOthersSockets(ctx, kept); err != nil {
			return err
		}
		if leaks := d.leaks(kept, now, names); len(leaks) > 0 {
			return fmt.Errorf("mknetd (pid %d) keeps these descriptors:\n%s", d.pid, strings.Join(leaks, "\n"))
		}
		return nil
	})
}

// leaks returns those new descriptors that have one of these names, or are of a kind that each round has added.
// A file that mknetd has only closed and opened again is no leak, although its number is new.
func (d *descriptors) leaks(added, now descriptorSet, names []string) (leaks []string) {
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
		hasGrown := timesOpen(now, fd.target) > timesOpen(d.atStart, fd.target)
		if named || (hasGrown && ofFirstRound[fd.kind()] && ofSecondRound[fd.kind()]) {
			leaks = append(leaks, fd.number+" -> "+fd.target)
		}
	}
	slices.Sort(leaks)
	return leaks
}

// timesOpen counts the descriptors that have this target.
func timesOpen(set descriptorSet, target string) int {
	count := 0
	for fd := range set {
		if fd.target == target {
			count++
		}
	}
	return count
}

// list returns mknetd's descriptors.
func (d *descriptors) list() (descriptorSet, error) {
	dir := fmt.Sprint("/proc/", d.pid)
	entries, err := os.ReadDir(dir + "/fd")
	if err != nil {
		return nil, fmt.Errorf("mknetd may be in another PID namespace: %w", err)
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
	return all, nil
}

// forgetOthersSockets removes the sockets by which mknetd serves other parties. It looks at a copy of each.
func (c *checker) forgetOthersSockets(ctx context.Context, kept descriptorSet) error {
	others, err := c.Client.Endpoints(ctx, api.Filter{})
	if err != nil {
		return err
	}
	pidfd, err := unix.PidfdOpen(c.descriptors.pid, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(pidfd)
	for fd := range kept {
		if fd.kind() != "socket:[]" {
			continue
		}
		number, _ := strconv.Atoi(fd.number) // the directory has only numbers
		socket, err := unix.PidfdGetfd(pidfd, number, 0)
		if err != nil { // it stays a suspect, unless it is closed now
			if errors.Is(err, unix.EPERM) {
				c.note("ptrace is forbidden, so mknetd's sockets for other clients can pass for a leak")
			}
			continue
		}
		if hasLivingClient(socket) || isInNamespaceOf(socket, others) {
			delete(kept, fd)
		}
		_ = unix.Close(socket) // mknetd keeps its own
	}
	return nil
}

// hasLivingClient reports whether a socket is a stream with a peer that has not closed its end.
func hasLivingClient(socket int) bool {
	kind, kindErr := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_TYPE)
	_, peerErr := unix.Getpeername(socket)
	closed, pollErr := unix.Poll([]unix.PollFd{{Fd: int32(socket), Events: unix.POLLRDHUP}}, 0)
	return errors.Join(kindErr, peerErr, pollErr) == nil && kind == unix.SOCK_STREAM && closed == 0
}

// isInNamespaceOf reports whether a socket is in the namespace of an endpoint, as that for a guest's DHCP is.
func isInNamespaceOf(socket int, endpoints []endpoint.Endpoint) bool {
	cookie, err := unix.GetsockoptUint64(socket, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
	return err == nil && slices.ContainsFunc(endpoints, func(ep endpoint.Endpoint) bool {
		return ep.Namespace.Cookie == cookie
	})
}
