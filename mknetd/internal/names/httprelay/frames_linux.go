package httprelay

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
)

// This file has the frames that the worker and datapath/bpf/http.h exchange.

const (
	announcedType = 0x88b5 // ETH_P_ANNOUNCED
	httpPort      = 80

	// A virtio-net header comes first, because a SYN may still lack its checksum.
	ethernetAt = 10
	answerAt   = ethernetAt + 5
	proxyAt    = ethernetAt + 6
	portAt     = ethernetAt + 8
	mtuAt      = ethernetAt + 10
	typeAt     = ethernetAt + 12
	ipAt       = ethernetAt + 14

	queuedSYNBytes = 8 << 20
)

// Answers to a SYN.
const (
	admits  = 1
	refuses = 2
)

// openFrames opens the packet socket that gets the clients' SYNs.
func openFrames(link int) (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open a packet socket: %w", err)
	}
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, queuedSYNBytes),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: bpf.Port(announcedType), Ifindex: link}),
	)
	if err != nil {
		return -1, errors.Join(fmt.Errorf("prepare the packet socket: %w", err), unix.Close(fd))
	}
	return fd, nil
}

// flow names both legs of a connection.
type flow struct {
	client, server netip.AddrPort
}

func etherType(is6 bool) uint16 {
	if is6 {
		return unix.ETH_P_IPV6
	}
	return unix.ETH_P_IP
}

// syn is the frame with a client's SYN. The programs have checked its headers.
type syn []byte

func (s syn) flow() flow {
	addresses := s[ipAt+12 : ipAt+20]
	if s[ipAt]>>4 == 6 {
		addresses = s[ipAt+8 : ipAt+40]
	}
	client, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	server, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	return flow{
		netip.AddrPortFrom(client, binary.BigEndian.Uint16(s[portAt:])),
		netip.AddrPortFrom(server, cmp.Or(binary.BigEndian.Uint16(s[proxyAt:]), httpPort)),
	}
}

// isToProxy reports whether the server is the company's proxy.
func (s syn) isToProxy() bool { return binary.BigEndian.Uint16(s[proxyAt:]) != 0 }

// segmentBytes returns the MSS that fits the client's link.
func (s syn) segmentBytes() int {
	const most = 32767 // that TCP_MAXSEG takes
	headers := 40
	if s.flow().server.Addr().Is6() {
		headers = 60
	}
	return min(int(binary.BigEndian.Uint16(s[mtuAt:]))-headers, most)
}

// frames is the worker's way to the programs.
type frames struct {
	fd     int
	link   int
	secret learned.Secret
}

// answer returns a SYN, so that the relay's listener gets it, or the client a RST.
func (p frames) answer(s syn, answer byte) {
	frame := slices.Clone(s)
	frame[answerAt] = answer
	_ = p.send(frame, s.flow().server.Addr().Is6(), p.link) // the client repeats its SYN
}

// judgeOf returns the judge for the requests of a connection.
func (p frames) judgeOf(f flow) judge {
	return func(q listed.Request) bool {
		q.Client = f.client
		q.Server = cmp.Or(q.Server, f.server.Addr())
		frame := slices.Concat(make([]byte, ethernetAt), q.Frame(p.secret))
		return p.send(frame, q.Is6(), loopbackIndex) == nil
	}
}

func (p frames) send(frame []byte, is6 bool, link int) error {
	binary.BigEndian.PutUint16(frame[typeAt:], etherType(is6))
	return unix.Sendto(p.fd, frame, 0, &unix.SockaddrLinklayer{Protocol: bpf.Port(etherType(is6)), Ifindex: link})
}
