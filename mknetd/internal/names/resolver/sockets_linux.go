package resolver

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/mknetd/internal/kernel/datapath/table"
)

// bufferBytes holds the queries of a busy node while a worker starts.
const bufferBytes = 32 << 20

// sockets outlive workers and upgrades, so that queries wait in them instead of being lost.
type sockets struct {
	udp, tcp int // no files, or Go's poller would wake the parent for each query
	control  *os.File
	lock     *os.File // see learned.Lock
	// ipv6 has the UDP and the TCP socket of IPv6, or none. They are handed over by themselves,
	// because the first message of a handover has exactly the four others.
	ipv6 []int
	// lookups is a socket pair. A worker reads the first, and the HTTP relay and trace write to the second.
	lookups []int
}

// socketsOf takes ownership of the files.
func socketsOf(files, ipv6 []*os.File) (*sockets, error) {
	if len(files) != 4 || len(ipv6) != 0 && len(ipv6) != 2 {
		return nil, errors.Join(fmt.Errorf("the last DNS proxy has left %d and %d sockets instead of 4 and 2", len(files), len(ipv6)), fdpass.CloseAll(files), fdpass.CloseAll(ipv6))
	}
	var fds []int
	var err error
	for _, f := range slices.Concat(files[:2], ipv6) {
		fd, failed := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		fds, err = append(fds, fd), errors.Join(err, failed, f.Close())
	}
	return &sockets{udp: fds[0], tcp: fds[1], control: files[2], lock: files[3], ipv6: fds[2:]}, err
}

// openLookups keeps the pair over an exec, because the relay from before it still serves its connections.
func (s *sockets) openLookups() error {
	s.lookups = inheritedNumbers(lookupsEnv)
	if s.lookups != nil {
		return nil
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	s.lookups = pair[:]
	return os.NewSyscallError("socketpair", err)
}

func (s *sockets) descriptors() []int {
	return []int{s.udp, s.tcp, int(s.control.Fd()), int(s.lock.Fd())}
}

// ports returns the sockets that get queries.
func (s *sockets) ports() []int { return append([]int{s.udp, s.tcp}, s.ipv6...) }

var portKinds = [...]int{unix.SOCK_DGRAM, unix.SOCK_STREAM | unix.SOCK_NONBLOCK}

// bindIPv6 does not need an IPv6 address. The error is EAFNOSUPPORT on a kernel without IPv6.
func (s *sockets) bindIPv6() error {
	var fds []int
	for _, kind := range portKinds {
		fd, err := bindPort(unix.AF_INET6, kind)
		if fds = append(fds, fd); err != nil {
			closeAll(fds)
			return err
		}
	}
	s.ipv6 = fds
	return nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd) // fails only for -1
	}
}

// bind opens new sockets. The port comes first: its owner may replace the control socket.
func bind(control string) (*sockets, error) {
	var files []*os.File
	for _, open := range []func() (int, error){
		func() (int, error) { return bindPort(unix.AF_INET, portKinds[0]) },
		func() (int, error) { return bindPort(unix.AF_INET, portKinds[1]) },
		func() (int, error) { return bindControl(control) },
		func() (int, error) { return unix.MemfdCreate("mknet-names-lock", unix.MFD_CLOEXEC) },
	} {
		fd, err := open()
		if fd >= 0 {
			files = append(files, os.NewFile(uintptr(fd), "socket"))
		}
		if err != nil {
			return nil, errors.Join(err, fdpass.CloseAll(files))
		}
	}
	return socketsOf(files, nil)
}

// onlyRedirected is a socket filter. Unlike a firewall rule, no flush can remove it.
var onlyRedirected = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0xfffff000 + 20}, // SKF_AD_OFF + SKF_AD_MARK
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: table.ResolverMark, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: 0xffffffff},
	{Code: unix.BPF_RET | unix.BPF_K},
}

// bindPort returns the descriptor also with an error, if there is one.
func bindPort(family, kind int) (int, error) {
	fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	set := func(level, option, value int) { err = errors.Join(err, unix.SetsockoptInt(fd, level, option, value)) }
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(onlyRedirected)), Filter: &onlyRedirected[0]})
	set(unix.SOL_SOCKET, unix.SO_LOCK_FILTER, 1)
	level, packetInfo, address := unix.SOL_IP, unix.IP_PKTINFO, unix.Sockaddr(&unix.SockaddrInet4{Port: table.ResolverPort})
	if family == unix.AF_INET6 {
		level, packetInfo, address = unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, &unix.SockaddrInet6{Port: table.ResolverPort}
		set(level, unix.IPV6_V6ONLY, 1)
	}
	if kind == unix.SOCK_DGRAM {
		set(level, packetInfo, 1)
		set(unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, bufferBytes)
		set(unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferBytes)
	} else {
		set(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	if err == nil {
		err = unix.Bind(fd, address)
	}
	if err == nil && kind != unix.SOCK_DGRAM {
		err = unix.Listen(fd, unix.SOMAXCONN)
	}
	if err != nil {
		return fd, fmt.Errorf("listen on port %d: %w", table.ResolverPort, err)
	}
	return fd, nil
}

func bindControl(path string) (int, error) {
	if old, err := os.Lstat(path); err == nil && old.Mode().Type() == os.ModeSocket {
		_ = os.Remove(path) // else bind fails
	}
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		err = unix.Fchmod(fd, 0o600) // bind gives the file this mode
	}
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrUnix{Name: path})
	}
	if err == nil {
		err = unix.Listen(fd, unix.SOMAXCONN)
	}
	if err != nil {
		return fd, fmt.Errorf("listen on %s: %w", path, err)
	}
	return fd, nil
}

// These variables have the numbers of the descriptors that a resolver keeps over its exec.
const socketsEnv, socketsEnv6, lookupsEnv = "MKNET_NAMES_SOCKETS", "MKNET_NAMES_SOCKETS6", "MKNET_NAMES_LOOKUPS"

// exec replaces this process by the program, which inherits the sockets.
func (s *sockets) exec(program string) error {
	environment := os.Environ()
	for name, fds := range map[string][]int{socketsEnv: s.descriptors(), socketsEnv6: s.ipv6, lookupsEnv: s.lookups} {
		var numbers []string
		for _, own := range fds {
			fd, err := unix.Dup(own) // without close-on-exec
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			numbers = append(numbers, strconv.Itoa(fd))
		}
		environment = append(environment, name+"="+strings.Join(numbers, " "))
	}
	return unix.Exec(program, os.Args, environment)
}

// inherited returns the files that exec has left in a variable.
func inherited(name string) (files []*os.File) {
	for _, fd := range inheritedNumbers(name) {
		files = append(files, os.NewFile(uintptr(fd), "socket"))
	}
	return files
}

func inheritedNumbers(name string) (fds []int) {
	for number := range strings.FieldsSeq(os.Getenv(name)) {
		if fd, err := strconv.Atoi(number); err == nil {
			unix.CloseOnExec(fd)
			fds = append(fds, fd)
		}
	}
	_ = os.Unsetenv(name) // never fails on Linux
	return fds
}
