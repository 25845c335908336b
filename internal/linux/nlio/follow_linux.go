package nlio

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
)

// Groups says which reports of the kernel to hear.
type Groups struct {
	Protocol int
	Numbers  []uint32
	// Types makes the kernel drop other reports, so they do not wake mknetd. It looks only at
	// the first message of a datagram, and nf_tables sends many in one.
	Types       []uint16
	BufferBytes int // 0: the kernel's default
	// Everywhere adds the namespaces of pods. A pod can flood them, so lost reports are no error.
	Everywhere bool
}

// Reports is a subscription.
type Reports struct {
	conn       *netlink.Conn
	everywhere bool
	// Namespace is the ID (ip netns list-id) of the current report's namespace, or Here.
	Namespace int32
}

// Here is the namespace of the subscription.
const Here = -1

// Subscribe opens a subscription in the calling thread's namespace. Close it.
func Subscribe(g Groups) (*Reports, error) {
	c, err := netlink.Dial(g.Protocol, nil)
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	if g.Types != nil {
		err = keepOnly(c, g.Types)
	}
	if g.BufferBytes > 0 {
		err = errors.Join(err, c.SetReadBuffer(g.BufferBytes))
	}
	if g.Everywhere {
		err = errors.Join(err, c.SetOption(netlink.ListenAllNSID, true), c.SetOption(netlink.NoENOBUFS, true))
	}
	for _, n := range g.Numbers {
		err = errors.Join(err, c.JoinGroup(n))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("subscribe to the netlink groups %v: %w", g.Numbers, err), c.Close())
	}
	return &Reports{conn: c, everywhere: g.Everywhere}, nil
}

func keepOnly(c *netlink.Conn, types []uint16) error {
	const typeAt = 4 // in struct nlmsghdr
	program := []bpf.Instruction{bpf.LoadAbsolute{Off: typeAt, Size: 2}}
	for i, kind := range types {
		loaded := binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, kind))
		program = append(program, bpf.JumpIf{Val: uint32(loaded), SkipTrue: uint8(len(types) - i)})
	}
	raw, err := bpf.Assemble(append(program, bpf.RetConstant{}, bpf.RetConstant{Val: ^uint32(0)}))
	if err != nil {
		return err
	}
	return c.SetBPF(raw)
}

// Until calls f with each report, until f returns true or Close is called. f must not keep the
// data. The error is unix.ENOBUFS if reports were lost.
func (r *Reports) Until(f func(kind uint16, data []byte) (done bool)) error {
	buffer := make([]byte, 64<<10)
	for {
		messages, err := r.receive(buffer)
		if err != nil {
			return fmt.Errorf("receive the kernel's reports: %w", err)
		}
		for _, m := range messages {
			if f(m.Header.Type, m.Data) {
				return nil
			}
		}
	}
}

// receive reads a datagram. The library's Receive drops its sender and its namespace.
func (r *Reports) receive(buffer []byte) ([]syscall.NetlinkMessage, error) {
	raw, err := r.conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var size, controlSize int
	var from unix.Sockaddr
	var failed error
	control := make([]byte, unix.CmsgSpace(4))
	err = raw.Read(func(fd uintptr) bool {
		size, controlSize, _, from, failed = unix.Recvmsg(int(fd), buffer, control, unix.MSG_DONTWAIT)
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err = cmp.Or(err, failed); err != nil {
		return nil, err
	}
	if sender, ok := from.(*unix.SockaddrNetlink); r.everywhere && (!ok || sender.Pid != 0) {
		return nil, nil // a program in a pod has forged it
	}
	if size < unix.SizeofNlMsghdr {
		return nil, io.ErrUnexpectedEOF
	}
	if r.Namespace = Here; controlSize > 0 {
		r.Namespace = int32(binary.NativeEndian.Uint32(control[unix.CmsgLen(0):]))
	}
	return syscall.ParseNetlinkMessage(buffer[:size])
}

// Echo makes the kernel queue an unix.NLMSG_ERROR behind the reports that it has sent.
func (r *Reports) Echo() error {
	_, err := r.conn.Send(netlink.Message{Header: netlink.Header{Type: netlink.Noop, Flags: netlink.Request | netlink.Acknowledge}})
	return err
}

// Close wakes the reader. It may be called again.
func (r *Reports) Close() { _ = r.conn.Close() } // a socket without output loses nothing

// Follow calls f with a new subscription, again and again until ctx ends. f first reads the
// state that it follows, and then the reports, so it misses no change. If f fails, Follow
// calls broken and pauses.
func Follow(ctx context.Context, g Groups, f func(*Reports) error, broken func(error)) {
	const shortest, longest = time.Second, 30 * time.Second
	for pause := time.Duration(0); ; {
		r, err := Subscribe(g)
		if err == nil {
			stop := context.AfterFunc(ctx, r.Close)
			err = f(r)
			stop()
			r.Close()
		}
		if ctx.Err() != nil {
			return
		}
		if err == nil || errors.Is(err, unix.ENOBUFS) { // the subscription has worked
			pause = 0
		}
		if err != nil {
			broken(err)
			pause = min(max(2*pause, shortest), longest)
			if !wakeup.Sleep(ctx, pause) {
				return
			}
		}
	}
}
