package wake

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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
		case n > ipAt && t.isForChild(frame[ipAt:n]) && !t.isDiagnosis(frame[ipAt:n]):
			return slices.Clone(frame[:n])
		}
	}
}

// isForChild is false for ARP, and for packets of the child's namespace.
func (t *tap) isForChild(packet []byte) bool {
	return slices.ContainsFunc(t.ips, func(ip endpoint.IP) bool {
		version, at := byte(4), 16
		if ip.Address.Is6() {
			version, at = 6, 24
		}
		return packet[0]>>4 == version && bytes.HasPrefix(packet[min(at, len(packet)):], ip.Address.AsSlice())
	})
}

// resend sends a frame once more, and those that have come after it.
func (t *tap) resend(frame []byte) {
	for sent := 0; frame != nil && sent < maxResent; sent++ {
		_, _ = unix.Write(t.fd, frame) // a failure is a lost packet
		frame = t.next()
	}
}
