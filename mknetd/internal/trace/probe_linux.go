package trace

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// probeWait is shorter than a TCP retransmission (RFC 6298: 1 s), so that the probe is
// one packet.
const probeWait = 900 * time.Millisecond

// probe sends a packet and returns the answer. The packet is a SYN, a datagram or an
// echo request. Without ns the host sends it.
func probe(ctx context.Context, ns *netns.Namespace, f Flow) (answer string, err error) {
	kind, proto, events := unix.SOCK_DGRAM, unix.IPPROTO_UDP, int16(unix.POLLIN)
	switch f.Protocol {
	case policy.TCP:
		kind, proto, events = unix.SOCK_STREAM, unix.IPPROTO_TCP, unix.POLLOUT
	case policy.ICMP:
		kind, proto = unix.SOCK_RAW, unix.IPPROTO_ICMP
	}
	fd := -1
	send := func() (err error) {
		if fd, err = unix.Socket(unix.AF_INET, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, proto); err != nil {
			return err
		}
		if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: f.From.As4()}); err != nil {
			return err
		}
		err = unix.Connect(fd, &unix.SockaddrInet4{Addr: f.To.As4(), Port: int(f.Port)})
		if err != nil && !errors.Is(err, unix.EINPROGRESS) {
			return err
		}
		switch f.Protocol {
		case policy.UDP:
			return unix.Send(fd, []byte(cmp.Or(f.payload, "mknet probe")), 0)
		case policy.ICMP:
			return unix.Send(fd, segment(f), 0)
		}
		return nil
	}
	if ns == nil {
		err = send()
	} else {
		err = ns.Do(send)
	}
	if fd >= 0 {
		defer unix.Close(fd)
	}
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return "", api.Errorf(api.InvalidArgument, "%s is neither an endpoint nor an address of this host, so mknetd cannot send from it; use --watch to wait for a packet from outside", f.From)
	}
	if err != nil {
		return "", fmt.Errorf("send a packet from %s to %s: %w", f.From, f.To, err)
	}
	// With this option, close sends a RST and leaves no connection open.
	_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	for end := time.Now().Add(probeWait); time.Now().Before(end) && ctx.Err() == nil; {
		fds := []unix.PollFd{{Fd: int32(fd), Events: events}}
		if n, err := unix.Poll(fds, 50); n == 0 || err != nil {
			continue
		}
		if refused, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR); err != nil || refused != 0 {
			return unix.Errno(refused).Error(), err
		}
		if f.Protocol == policy.TCP {
			return "connected", nil
		}
		buf := make([]byte, 128)
		n, err := unix.Read(fd, buf)
		if err != nil {
			return err.Error(), nil
		}
		if f.Protocol == policy.UDP {
			return "answered", nil
		}
		// A raw socket also gets the IP header (raw(7)), and echo replies for other
		// programs.
		if h := int(buf[0]&15) * 4; n >= h+8 && buf[h] == 0 && binary.BigEndian.Uint16(buf[h+4:]) == echoID {
			return "echo reply", nil
		}
	}
	return "", nil
}

// probeOfChild sends a packet with the child's address, over the veth of its namespace.
// The child gets the answer and ignores it.
func probeOfChild(ns *netns.Namespace, ep endpoint.Endpoint, f Flow) error {
	return ns.Do(func() error {
		link, err := net.InterfaceByName(ep.PeerLink)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		to := &unix.SockaddrLinklayer{Protocol: 0x0008, Ifindex: link.Index, Halen: 6} // ETH_P_IP in network order
		mac := ep.Generation.HostMAC()
		copy(to.Addr[:], mac[:])
		return unix.Sendto(fd, packet(f), 0, to)
	})
}

const echoID = 0x6d6b

// packet returns an IPv4 packet of the flow (RFC 791).
func packet(f Flow) []byte {
	body := segment(f)
	b := make([]byte, 20, 20+len(body))
	b[0], b[8], b[9] = 0x45, 64, uint8(f.Protocol)
	binary.BigEndian.PutUint16(b[2:], uint16(20+len(body)))
	copy(b[12:], f.From.AsSlice())
	copy(b[16:], f.To.AsSlice())
	binary.BigEndian.PutUint16(b[10:], checksum(b))
	return append(b, body...)
}

// segment returns an echo request (RFC 792), a SYN (RFC 9293) or a datagram (RFC 768).
func segment(f Flow) []byte {
	at := map[policy.Protocol]int{policy.ICMP: 2, policy.TCP: 16, policy.UDP: 6}[f.Protocol]
	b := make([]byte, map[policy.Protocol]int{policy.ICMP: 8, policy.TCP: 20, policy.UDP: 8}[f.Protocol])
	if f.Protocol == policy.ICMP {
		b[0] = 8
		binary.BigEndian.PutUint16(b[4:], echoID)
		binary.BigEndian.PutUint16(b[at:], checksum(b))
		return b
	}
	binary.BigEndian.PutUint16(b, uint16(40000+rand.IntN(20000)))
	binary.BigEndian.PutUint16(b[2:], f.Port)
	if f.Protocol == policy.TCP {
		b[12], b[13], b[14] = 5<<4, 2, 0xff // header of 20 bytes, SYN, window
	} else {
		b = append(b, f.payload...)
		binary.BigEndian.PutUint16(b[4:], uint16(len(b)))
	}
	pseudo := append(append(f.From.AsSlice(), f.To.AsSlice()...), 0, uint8(f.Protocol), uint8(len(b)>>8), uint8(len(b)))
	binary.BigEndian.PutUint16(b[at:], checksum(append(pseudo, b...)))
	return b
}

// checksum is the one of RFC 1071.
func checksum(b []byte) uint16 {
	if len(b)%2 == 1 {
		b = append(b[:len(b):len(b)], 0)
	}
	sum := uint32(0)
	for i := 0; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum>>16 != 0 {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
