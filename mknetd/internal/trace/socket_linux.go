package trace

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/policy"
)

// socket sends the first packet of a flow: a SYN, a datagram or an echo request.
type socket struct {
	flow
	fd int
	// onLink is true for a packet socket on the endpoint's veth. It sends for endpoints whose
	// address no stack of this kernel has. They get the answer, and ignore it.
	onLink     bool
	host       unix.SockaddrLinklayer
	sourcePort uint16   // of ICMP: the identifier
	refused    error    // by a rule of the sender's own stack
	atClose    []func() // see announce
}

// echo is what came back to a socket.
type echo struct {
	text string // "connected", "answered" or "echo reply"
	data []byte // of a datagram
	err  error  // of a RST, an ICMP error, or the sender's own firewall
}

func (e echo) came() bool { return e.text != "" || e.err != nil }

// endsAtFirstHop is true for a packet from a child to its own namespace. We send behind the
// namespace, so ours would leave by the egress. Only DNS queries may go on to the host.
func (j job) endsAtFirstHop() bool {
	const dnsPort = 53
	ep := j.sender
	return ep != nil && ep.Mode.IsChild() && j.Port != dnsPort && (j.To == ep.Gateway || j.To == ep.TransitPeer)
}

// send sends the job's packet from its sender, or from the host. Close the socket.
func (t *Tracer) send(j job) (*socket, error) {
	if j.endsAtFirstHop() {
		return nil, api.Errorf(api.InvalidArgument, "%s is in the namespace of %s, and trace sees only packets that reach the host; the flow records have the policy's verdicts on them", j.To, j.From)
	}
	s := &socket{flow: j.flow, fd: -1}
	err := t.open(j, s)
	if err == nil {
		t.announce(j, s)
		err = s.begin()
	}
	switch {
	case err == nil:
		return s, nil
	case errors.Is(err, unix.EADDRNOTAVAIL) && j.sender == nil:
		err = api.Errorf(api.InvalidArgument, "%s is neither an endpoint nor an address of this host, so mknetd cannot send from it; watch for a packet from outside instead", j.From)
	case errors.Is(err, errPortsInUse):
		err = api.Retryablef(api.ResourceExhausted,
			"cannot send a packet from %s to %s: %v; try again later, or watch for a packet of a program",
			j.From, j.To, err)
	default:
		err = api.Errorf(api.FailedPrecondition, "cannot send a packet from %s to %s: %v; look at the sender's interfaces and routes, or watch for a packet of a program", j.From, j.To, err)
	}
	s.close()
	return nil, err
}

// open opens the socket in the sender's stack, or on its link if this kernel has no such stack.
func (t *Tracer) open(j job, s *socket) (err error) {
	if j.sender == nil || j.sender.Mode.IsPod() {
		// gVisor and some VMMs take a pod's address off its interface.
		if err := t.bindFreePort(j, s); j.sender == nil || !errors.Is(err, unix.EADDRNOTAVAIL) {
			return err
		}
		s.close()
	}
	s.sourcePort, err = t.injector.freePort(j.flow, tracePorts.next)
	if err != nil {
		return err
	}
	return j.ns.Do(func() error { return s.openOnLink(j.sender.PeerLink, j.sender.Generation.HostMAC()) })
}

// bindFreePort opens the socket in the sender's stack until it gets a free port. That stack avoids the ports of its
// open sockets, but conntrack remembers closed ones too.
func (t *Tracer) bindFreePort(j job, s *socket) error {
	_, err := t.injector.freePort(j.flow, func() (uint16, error) {
		s.close()
		var err error
		if j.sender == nil {
			err = s.openInStack()
		} else {
			err = j.ns.Do(s.openInStack)
		}
		return s.sourcePort, err
	})
	return err
}

func (s *socket) openInStack() (err error) {
	kind := map[policy.Protocol]int{policy.TCP: unix.SOCK_STREAM, policy.UDP: unix.SOCK_DGRAM, policy.ICMP: unix.SOCK_RAW}[s.Protocol]
	if s.fd, err = unix.Socket(s.family().domain, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(s.number())); err != nil {
		return err
	}
	if err := unix.Bind(s.fd, sockaddr(s.From, 0)); err != nil {
		return err
	}
	// With this option, close sends a RST and leaves no connection open.
	_ = unix.SetsockoptLinger(s.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	if s.Protocol == policy.ICMP {
		s.sourcePort = tracePorts.random()
		return nil
	}
	bound, err := unix.Getsockname(s.fd)
	switch a := bound.(type) {
	case *unix.SockaddrInet4:
		s.sourcePort = uint16(a.Port)
	case *unix.SockaddrInet6:
		s.sourcePort = uint16(a.Port)
	}
	return err
}

// begin sends the first packet.
func (s *socket) begin() error {
	if !s.onLink {
		if err := unix.Connect(s.fd, sockaddr(s.To, s.Port)); err != nil && !errors.Is(err, unix.EINPROGRESS) {
			return err
		}
	}
	return s.send()
}

func sockaddr(a netip.Addr, port uint16) unix.Sockaddr {
	if a.Is6() {
		return &unix.SockaddrInet6{Addr: a.As16(), Port: int(port)}
	}
	return &unix.SockaddrInet4{Addr: a.As4(), Port: int(port)}
}

func (s *socket) openOnLink(name string, host [6]byte) error {
	link, err := net.InterfaceByName(name)
	if err != nil {
		return errors.New("its interface " + name + " is renamed, moved or deleted")
	}
	const all = 0x0300 // ETH_P_ALL in network order
	s.onLink = true
	s.host = unix.SockaddrLinklayer{Protocol: s.family().etherType, Ifindex: link.Index, Halen: 6}
	copy(s.host.Addr[:], host[:])
	if s.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
		return err
	}
	if s.payload == nil && s.Protocol != policy.TCP {
		return nil
	}
	// A copy of the packets to our port. Only ETH_P_ALL gets it before a tc filter takes them.
	toOurPort := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: s.family().protocolAt},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(s.number()), Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: s.family().headerBytes},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(s.Port)<<16 | uint32(s.sourcePort), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: maxDatagram},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	if err := unix.SetsockoptSockFprog(s.fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(toOurPort)), Filter: &toOurPort[0]}); err != nil {
		return err
	}
	return unix.Bind(s.fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Index})
}

// send sends the packet once more. TCP has sent its SYN when it connected.
func (s *socket) send() (err error) {
	switch {
	case s.onLink:
		// A veth reports a drop by the program on its other end like this.
		if err = unix.Sendto(s.fd, packet(s.flow, s.sourcePort), 0, &s.host); errors.Is(err, unix.ENOBUFS) {
			return nil
		}
	case s.Protocol == policy.ICMP:
		err = unix.Send(s.fd, segment(s.flow, s.sourcePort), 0)
	case s.Protocol == policy.UDP && s.payload != nil:
		err = unix.Send(s.fd, s.payload, 0)
	case s.Protocol == policy.UDP:
		err = unix.Send(s.fd, []byte("mknet probe"), 0)
	}
	if errors.Is(err, unix.EPERM) { // a rule in OUTPUT; if it is the host's, the trace names it
		s.refused, err = err, nil
	}
	return err
}

const maxDatagram = 4096

// wasReset reports whether the reply to a SYN on the link is a RST. Call it after the reply has passed the host.
func (s *socket) wasReset() bool {
	const flagsAt, rst, waitMilliseconds = 13, 0x04, 100
	if s.Protocol != policy.TCP {
		return false
	}
	_, _ = unix.Poll([]unix.PollFd{{Fd: int32(s.fd), Events: unix.POLLIN}}, waitMilliseconds) // Read tells the result
	reply := make([]byte, maxDatagram)
	n, err := unix.Read(s.fd, reply)
	at := int(s.family().headerBytes) + flagsAt
	return err == nil && n > at && reply[at]&rst != 0
}

// receive waits for the answer. It looks once more after the time is over, because a busy host
// may not have run it meanwhile.
func (s *socket) receive(ctx context.Context, wait time.Duration) echo {
	if s.refused != nil {
		return echo{err: s.refused}
	}
	events := int16(unix.POLLIN)
	if s.Protocol == policy.TCP {
		events = unix.POLLOUT
	}
	for end, over := time.Now().Add(wait), false; !over && ctx.Err() == nil; {
		left := time.Until(end)
		over = left <= 0
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(s.fd), Events: events}}, min(max(int(left.Milliseconds()), 0)+1, 50)); n > 0 && err == nil {
			if e := s.read(); e.came() {
				return e
			}
		}
	}
	return s.failure() // an ICMP error that comes during connect wakes no poll
}

// failure returns the error that the socket has got, if any.
func (s *socket) failure() echo {
	if errno, _ := unix.GetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_ERROR); errno != 0 {
		return echo{err: unix.Errno(errno)}
	}
	return echo{}
}

func (s *socket) read() echo {
	if e := s.failure(); e.came() {
		return e
	}
	if s.Protocol == policy.TCP {
		return echo{text: "connected"}
	}
	buf := make([]byte, maxDatagram)
	n, err := unix.Read(s.fd, buf)
	const udpHeaderBytes = 8
	switch {
	case err != nil:
		return echo{}
	case s.onLink:
		return echo{text: "answered", data: buf[min(int(s.family().headerBytes)+udpHeaderBytes, n):n]}
	case s.Protocol == policy.UDP:
		return echo{text: "answered", data: buf[:n]}
	}
	// A raw socket also gets echo replies for other programs, and in IPv4 the IP header (raw(7)).
	h := 0
	if s.From.Is4() {
		h = int(buf[0]&15) * 4
	}
	if n >= h+8 && buf[h] == s.family().echoReply && binary.BigEndian.Uint16(buf[h+4:]) == s.sourcePort {
		return echo{text: "echo reply"}
	}
	return echo{}
}

func (s *socket) close() {
	if s.fd >= 0 {
		_ = unix.Close(s.fd)
		s.fd = -1
	}
	for _, end := range s.atClose {
		end()
	}
	s.atClose = nil
}
