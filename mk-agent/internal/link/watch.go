package link

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"mknet/internal/wakeup"
)

// Watcher tells when a device may need a repair.
type Watcher struct {
	// Changed gets a value after a change of the device, of its addresses, or of a default
	// route. Changes that come together give one value.
	Changed wakeup.Signal

	conn *socket.Conn
	done chan struct{}
}

// Watch listens to the kernel's events. Close the Watcher when done.
func (d *Device) Watch() (*Watcher, error) {
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV4_ROUTE |
		unix.RTMGRP_IPV6_IFADDR | unix.RTMGRP_IPV6_ROUTE
	filter, err := bpf.Assemble(eventFilter(d.index))
	if err != nil {
		return nil, fmt.Errorf("link %s: watch: %w", d.Name, err)
	}
	//nolint:forbidigo // mk-agent cannot import mknetd's nlio
	conn, err := socket.Socket(unix.AF_NETLINK, unix.SOCK_RAW, unix.NETLINK_ROUTE, "netlink", nil)
	if err != nil {
		return nil, fmt.Errorf("link %s: watch: %w", d.Name, err)
	}
	_ = conn.SetBPF(filter) // without the filter, other events cause checks that find nothing
	if err := conn.Bind(&unix.SockaddrNetlink{Groups: groups}); err != nil {
		return nil, errors.Join(fmt.Errorf("link %s: watch: %w", d.Name, err), conn.Close())
	}
	w := &Watcher{Changed: wakeup.NewSignal(), conn: conn, done: make(chan struct{})}
	go w.receive()
	return w, nil
}

func (w *Watcher) receive() {
	defer close(w.done)
	var first [1]byte // the content of an event does not matter
	for {
		_, err := w.conn.Read(first[:])
		if err != nil && !errors.Is(err, unix.ENOBUFS) { // ENOBUFS: events were lost
			return
		}
		w.Changed.Send()
	}
}

// Close stops the Watcher.
func (w *Watcher) Close() {
	_ = w.conn.Close() // it was only read
	<-w.done
}

// eventFilter lets the kernel drop the events of other links and routes, so that containers and
// routing daemons in the child do not wake the agent.
func eventFilter(index int) []bpf.Instruction {
	const ( // offsets in a message, linux/rtnetlink.h
		messageType  = 4
		prefixLength = unix.SizeofNlMsghdr + 1 // rtmsg
		linkIndex    = unix.SizeofNlMsghdr + 4 // ifinfomsg and ifaddrmsg
	)
	// The filter loads big-endian numbers, and netlink has those of the machine.
	short := func(v uint16) uint32 {
		return uint32(binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, v)))
	}
	long := func(v uint32) uint32 { return binary.BigEndian.Uint32(binary.NativeEndian.AppendUint32(nil, v)) }
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: messageType, Size: 2},
		bpf.JumpIf{Val: short(unix.RTM_NEWROUTE), SkipTrue: 3},
		bpf.JumpIf{Val: short(unix.RTM_DELROUTE), SkipTrue: 2},
		bpf.LoadAbsolute{Off: linkIndex, Size: 4},
		bpf.JumpIf{Val: long(uint32(index)), SkipTrue: 2, SkipFalse: 3},
		bpf.LoadAbsolute{Off: prefixLength, Size: 1},
		bpf.JumpIf{Val: 0, SkipFalse: 1},
		bpf.RetConstant{Val: 1<<32 - 1},
		bpf.RetConstant{Val: 0},
	}
}
