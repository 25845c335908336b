package wake

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

const (
	ipAt          = 10 + 14 // behind struct virtio_net_hdr and the Ethernet header
	maxFrameBytes = ipAt + 1<<16
	maxResent     = 256 // frames; about as many fit into the socket's buffer
)

// tap is a packet socket on a child's host link. It gets a copy of each frame, behind the link's eBPF programs.
type tap struct {
	fd          int
	file        *os.File // owns fd
	ips         []endpoint.IP
	isDiagnosis func(packet []byte) bool
}

func openTap(ep endpoint.Endpoint, isDiagnosis func([]byte) bool) (*tap, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	t := &tap{fd: fd, file: os.NewFile(uintptr(fd), ep.HostLink), ips: ep.IPs(), isDiagnosis: isDiagnosis}
	if err := t.bind(ep.HostLink); err != nil {
		t.close()
		return nil, fmt.Errorf("bind a packet socket to %s: %w", ep.HostLink, err)
	}
	return t, nil
}

func (t *tap) bind(link string) error {
	const all = 0x0300 // ETH_P_ALL in network order; other sockets get no outgoing frames
	request, err := unix.NewIfreq(link)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(t.fd, unix.SIOCGIFINDEX, request); err != nil {
		return err
	}
	return errors.Join(
		dropEmptySegments(t.fd),
		// A frame keeps its unfinished checksum and its segment size.
		unix.SetsockoptInt(t.fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1),
		// A resent frame skips the link's programs, which have admitted and counted it already.
		unix.SetsockoptInt(t.fd, unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, 1),
		unix.Bind(t.fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: int(request.Uint32())}),
	)
}

func (t *tap) close() { _ = t.file.Close() } // it has nothing to flush

// await returns the first frame for the child that asks for an answer.
func (t *tap) await(ctx context.Context) (frame []byte, _ error) {
	raw, err := t.file.SyscallConn()
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = t.file.SetReadDeadline(time.Now()) })() // fails only after close
	err = raw.Read(func(uintptr) bool {
		frame = t.next()
		return frame != nil
	})
	if err != nil {
		return nil, err
	}
	return frame, unix.SetsockoptInt(t.fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) // a FIN may follow a request
}

// next returns the next frame for the child, or nil if none waits.
func (t *tap) next() []byte {
	frame := make([]byte, maxFrameBytes) // not kept, because most children wait for long
	for {
		n, err := unix.Read(t.fd, frame)
		switch {
		case errors.Is(err, unix.EAGAIN):
			return nil
		case err != nil: // the kernel reports it once: the link was down, or no header can describe a frame
		case n > ipAt && t.isForChild(frame[:n]) && !t.isDiagnosis(frame[ipAt:n]):
			return slices.Clone(frame[:n])
		}
	}
}

// isForChild is false for ARP, and for packets of the child's namespace.
func (t *tap) isForChild(frame []byte) bool {
	_, to := addressesOf(frame)
	return slices.ContainsFunc(t.ips, func(ip endpoint.IP) bool { return ip.Address == to })
}

// addressesOf returns invalid addresses for a frame without an IP header.
func addressesOf(frame []byte) (from, to netip.Addr) {
	switch ip := frame[ipAt:]; {
	case ip[0]>>4 == 4 && len(ip) >= 20:
		return netip.AddrFrom4([4]byte(ip[12:])), netip.AddrFrom4([4]byte(ip[16:]))
	case ip[0]>>4 == 6 && len(ip) >= 40:
		return netip.AddrFrom16([16]byte(ip[8:])), netip.AddrFrom16([16]byte(ip[24:]))
	}
	return from, to
}

// drain appends the frames of the socket's buffer.
func (t *tap) drain(frames [][]byte) [][]byte {
	for len(frames) < maxResent {
		frame := t.next()
		if frame == nil {
			break
		}
		frames = append(frames, frame)
	}
	return frames
}

func (t *tap) resend(frames [][]byte) {
	for _, frame := range frames {
		_, _ = unix.Write(t.fd, frame) // a failure is a lost packet
	}
}
