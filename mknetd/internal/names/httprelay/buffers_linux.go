package httprelay

import (
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
)

const (
	// maxLarge is the number of an owner's connections whose buffers may grow, up to the limits in sysctls.
	maxLarge = 16
	// smallBytes is the size of each other buffer. The kernel doubles it.
	smallBytes = 16 << 10
	// largeWindowBytes is half the limit of tcp_rmem, which is the most that SO_RCVLOWAT takes.
	largeWindowBytes = 1 << 20
	// balanceInterval is the time for which a download may have small buffers, while large ones are idle.
	balanceInterval = 100 * time.Millisecond
)

// buffers bounds the kernel memory of one owner's connections. A peer that stops reading keeps its buffers full, so
// only a few connections have large ones. These go to the connections that carry data.
type buffers struct {
	mu           sync.Mutex
	large, small []*legs
	balancing    bool
}

// legs are the sockets of a connection.
type legs struct {
	client, server *net.TCPConn
	carriedBytes   uint64 // at the last balance
}

// add sizes the buffers of a new connection. Call remove at its end.
func (b *buffers) add(client, server *net.TCPConn) (remove func()) {
	l := &legs{client: client, server: server}
	b.mu.Lock()
	defer b.mu.Unlock()
	// A new connection comes first, because a sender with BBR takes a second to recover from a small window.
	hasRoom := b.makeRoomLocked()
	if hasRoom {
		b.large = append(b.large, l)
	} else {
		l.set(shrink)
		b.small = append(b.small, l)
	}
	if len(b.small) > 0 && !b.balancing {
		b.balancing = true
		go func() { // it ends after the last small connection
			for b.balance() {
				time.Sleep(balanceInterval)
			}
		}()
	}
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.large = without(b.large, l)
		b.small = without(b.small, l)
	}
}

func without(all []*legs, l *legs) []*legs {
	return slices.DeleteFunc(all, func(other *legs) bool { return other == l })
}

// makeRoomLocked reports whether one more connection may have large buffers. It may shrink an idle one for that.
func (b *buffers) makeRoomLocked() bool {
	if len(b.large) < maxLarge {
		return true
	}
	at := slices.IndexFunc(b.large, (*legs).isIdle)
	if at < 0 {
		return false
	}
	b.large[at].set(shrink)
	b.small = append(b.small, b.large[at])
	b.large = slices.Delete(b.large, at, at+1)
	return true
}

// balance gives large buffers to busy connections. It reports whether small ones remain.
func (b *buffers) balance() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range slices.Clone(b.small) {
		if !l.wasBusy() {
			continue
		}
		if hasRoom := b.makeRoomLocked(); !hasRoom {
			break
		}
		l.set(grow)
		b.small = without(b.small, l)
		b.large = append(b.large, l)
	}
	b.balancing = len(b.small) > 0
	return b.balancing
}

// wasBusy reports whether the connection has carried a small buffer's worth since the last call.
func (l *legs) wasBusy() bool {
	info := tcpInfo(l.client)
	before := l.carriedBytes
	l.carriedBytes = info.Bytes_acked + info.Bytes_received
	return l.carriedBytes >= before+smallBytes
}

// isIdle reports whether the connection is silent, and its buffers are empty.
func (l *legs) isIdle() bool {
	info := tcpInfo(l.client)
	return silenceOf(info) > balanceInterval && !hasUndelivered(info) && !hasUndelivered(tcpInfo(l.server))
}

func (l *legs) set(size func(fd int) error) {
	_ = errors.Join(fdpass.Control(l.client, size), fdpass.Control(l.server, size)) // fails only for a closed socket
}

func shrink(fd int) error {
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, smallBytes),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, smallBytes))
}

// grow lets the kernel size the buffers again. The kernel enlarges a receive buffer only if the connection gets faster,
// which a small window prevents, and rmem_max limits SO_RCVBUF. But SO_RCVLOWAT enlarges it, see tcp_set_rcvlowat in
// net/ipv4/tcp.c.
func grow(fd int) error {
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, largeWindowBytes),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1))
}
