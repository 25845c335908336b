package netlab

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// ErrDropped means that a packet or its reply is missing after Flush.
var ErrDropped = errors.New("dropped")

// MustNotPing fails the test unless ping sends its requests and gets no reply.
func MustNotPing(t testing.TB, ns *Namespace, addr string, more ...string) {
	t.Helper()
	if err := ProbePing(ns, addr, more...); err == nil {
		t.Errorf("ping %s was answered", addr)
	} else if !errors.Is(err, ErrDropped) {
		t.Errorf("ping %s proves nothing: %v", addr, err)
	}
}

// ProbePing returns nil if ping gets a reply, and ErrDropped if it never will.
func ProbePing(ns *Namespace, addr string, more ...string) error {
	network, echoReply := "ip4:1", byte(0)
	if strings.Contains(addr, ":") {
		network, echoReply = "ip6:58", 129
	}
	var replies *net.IPConn // ping ends at once, and this socket gets a late reply
	if err := ns.within(func() (err error) { replies, err = net.ListenIP(network, nil); return err }); err != nil {
		return err
	}
	defer replies.Close()
	pattern := []byte(newMarker())
	args := append([]string{"-n", "-c2", "-i0.01", "-W0.01", "-p", hex.EncodeToString(pattern)}, more...)
	if out, err := ns.Try("ping", append(args, addr)...); !strings.Contains(out, " transmitted, 0 received") {
		return err
	}
	if err := flush(); err != nil {
		return err
	}
	for {
		packet, err := Waiting(replies)
		if err == nil && network == "ip4:1" {
			packet = packet[packet[0]&15*4:]
		}
		if err != nil || bytes.Contains(packet, pattern) && packet[0] == echoReply {
			return err
		}
	}
}

// Echo sends an echo request of this size to an IPv4 address, and waits a second for the reply.
// It is a marker for a Relay.
func Echo(ns *Namespace, to netip.Addr, size int) error {
	var c net.Conn
	if err := ns.within(func() (err error) { c, err = net.Dial("ip4:1", to.String()); return err }); err != nil {
		return err
	}
	defer c.Close()
	marker := []byte(newMarker())
	request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{Data: append(marker, make([]byte, size)...)}}).Marshal(nil)
	if err = errors.Join(err, c.SetDeadline(time.Now().Add(time.Second))); err == nil {
		_, err = c.Write(request)
	}
	for reply := make([]byte, 128); err == nil && !bytes.Contains(reply, marker); {
		_, err = c.Read(reply)
	}
	return err
}

// MustNotConnect fails the test unless a TCP connection from ns (nil: the host) is dropped
// or refused.
func MustNotConnect(t testing.TB, ns *Namespace, addr string) {
	t.Helper()
	if closed, err := isClosed(ns, addr); err != nil {
		t.Errorf("%v", err)
	} else if !closed {
		t.Errorf("connected to %s, which must not be reached", addr)
	}
}

// Closed reports whether a TCP connection from ns (nil: the host) is dropped or refused.
// It panics after any other error, because both results would be wrong.
func Closed(ns *Namespace, addr string) bool {
	closed, err := isClosed(ns, addr)
	if err != nil {
		panic(err)
	}
	return closed
}

func isClosed(ns *Namespace, addr string) (bool, error) {
	err := ProbeTCP(ns, netip.Addr{}, addr)
	// A refusal by ICMP "prohibited" arrives as EHOSTUNREACH.
	if err == nil || errors.Is(err, ErrDropped) || errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.EHOSTUNREACH) {
		return err != nil, nil
	}
	return false, fmt.Errorf("the connection to %s proves nothing: %w", addr, err)
}

// ProbeTCP sends a SYN, from the address from if that is valid. It returns nil if the
// connection opens, else the socket's error or ErrDropped. A zone is the index of a link.
func ProbeTCP(ns *Namespace, from netip.Addr, addr string) error {
	return ProbeAllTCP(ns, from, addr)[0]
}

// ProbeAllTCP returns the result of ProbeTCP for each address. The probes share one Flush, which is most of their cost.
func ProbeAllTCP(ns *Namespace, from netip.Addr, addrs ...string) []error {
	results := make([]error, len(addrs))
	pending := map[int]handshake{}
	for i, addr := range addrs {
		h, err := newHandshake(ns, addr)
		if err != nil {
			results[i] = err
			continue
		}
		defer unix.Close(h.fd)
		results[i] = h.start(from)
		if errors.Is(results[i], unix.EINPROGRESS) {
			pending[i] = h
		}
	}
	if len(pending) == 0 {
		return results
	}
	err := flush()
	for i, h := range pending {
		results[i] = err
		if err == nil {
			results[i] = h.result()
		}
	}
	return results
}

// handshake is the socket of one probe. It does not block.
type handshake struct {
	fd   int
	peer unix.Sockaddr
	port uint16
}

func newHandshake(ns *Namespace, addr string) (handshake, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return handshake{}, err
	}
	family, peer := sockaddr(to.Addr(), to.Port())
	h := handshake{peer: peer, port: to.Port()}
	err = ns.within(func() (err error) {
		h.fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	})
	return h, err
}

// start returns EINPROGRESS if it has sent the SYN.
func (h handshake) start(from netip.Addr) error {
	if from.IsValid() {
		_, own := sockaddr(from, 0)
		if err := unix.Bind(h.fd, own); err != nil {
			return err
		}
	}
	return unix.Connect(h.fd, h.peer)
}

// result returns the probe's outcome, which a second connect reports. Call it after Flush.
func (h handshake) result() error {
	err := unix.Connect(h.fd, h.peer)
	if errors.Is(err, unix.EALREADY) && h.port == 80 && hasRelay() {
		if err := AwaitRelay(h.fd); err != nil {
			return err
		}
		err = unix.Connect(h.fd, h.peer)
	}
	if !errors.Is(err, unix.EALREADY) {
		return err
	}
	// An ICMP error that comes during the first call is only noted, and TCP goes on.
	if noted, err := unix.GetsockoptInt(h.fd, unix.SOL_SOCKET, unix.SO_ERROR); err == nil && noted != 0 {
		return errors.Join(ErrDropped, unix.Errno(noted))
	}
	return ErrDropped
}

func sockaddr(addr netip.Addr, port uint16) (family int, _ unix.Sockaddr) {
	if addr.Is4() {
		return unix.AF_INET, &unix.SockaddrInet4{Addr: addr.As4(), Port: int(port)}
	}
	zone, _ := strconv.Atoi(addr.Zone()) // without its zone, connect refuses the address
	return unix.AF_INET6, &unix.SockaddrInet6{Addr: addr.As16(), Port: int(port), ZoneId: uint32(zone)}
}
