package dockerdns

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
)

// serverOrder begins with the server that has replied last.
type serverOrder struct{ first atomic.Int64 }

// ask returns nil if no server replies.
func (o *serverOrder) ask(ctx context.Context, network string, servers []netip.AddrPort, query []byte) (reply []byte) {
	first := int(o.first.Load())
	for i := range servers {
		at := (first + i) % len(servers)
		next := ask(ctx, net.Dialer{}, network, servers[at], query)
		if isFinal(next) {
			o.first.Store(int64(at))
			return next
		}
		if next != nil {
			reply = next
		}
	}
	return reply
}

func askResolver(network string, query []byte) []byte {
	oneHop := net.Dialer{Control: fdpass.Prepare(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_TTL, 1)
	})}
	return ask(context.Background(), oneHop, network, netip.AddrPortFrom(Placeholder, dnsPort), query)
}

// ask returns nil if the server does not reply.
func ask(ctx context.Context, dialer net.Dialer, network string, server netip.AddrPort, query []byte) []byte {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	conn, err := dialer.DialContext(ctx, network, server.String())
	if err != nil {
		return nil
	}
	return exchange(ctx, conn, query)
}

// exchange is ask for a connection, which it closes.
func exchange(ctx context.Context, plain net.Conn, query []byte) []byte {
	defer plain.Close()
	defer context.AfterFunc(ctx, func() { plain.Close() })()
	conn := &dns.Conn{Conn: plain, UDPSize: dns.DefaultMsgSize}
	if _, err := conn.Write(query); err != nil {
		return nil
	}
	reply, _ := conn.ReadMsgHeader(nil) // nil after an error
	return reply
}

// isFinal reports whether a reply ends the search.
func isFinal(reply []byte) bool {
	const codeAt = 3
	return len(reply) > codeAt && reply[codeAt]&0xf != dns.RcodeServerFailure && reply[codeAt]&0xf != dns.RcodeRefused
}
