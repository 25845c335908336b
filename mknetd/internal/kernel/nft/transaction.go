package nft

import (
	"errors"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// transactionOn returns a connection that can only Flush. The library reads until it gets no reply.
func transactionOn(socket *netlink.Conn) *nftables.Conn {
	return &nftables.Conn{TestDial: func(batch []netlink.Message) (replies []netlink.Message, err error) {
		if batch != nil {
			_, err = socket.SendMessages(batch)
		} else if hasReply(socket) {
			replies, err = socket.Receive()
		}
		if wrapped, ok := errors.AsType[*netlink.OpError](err); ok {
			err = wrapped.Err // the library wraps it again
		}
		return replies, err
	}}
}

// hasReply does not wait, because the kernel answers a transaction during the send.
func hasReply(socket *netlink.Conn) (ready bool) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // a closed socket has no reply
		_, _, err := unix.Recvfrom(int(fd), nil, unix.MSG_PEEK|unix.MSG_DONTWAIT)
		ready = err == nil
	})
	return ready
}
