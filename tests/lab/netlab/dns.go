package netlab

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/suite"
)

// DNSHandler completes the reply to a query, or returns false to send none. Calls are
// concurrent, and may block.
type DNSHandler func(query, reply *dnsmessage.Message) bool

// DNSName returns the name in a message's question, in lower case and without the final dot.
func DNSName(m *dnsmessage.Message) string {
	return strings.ToLower(strings.TrimSuffix(m.Questions[0].Name.String(), "."))
}

// DNSRecord returns an A, AAAA or CNAME record, according to the value.
func DNSRecord(name string, ttl uint32, value string) dnsmessage.Resource {
	r := dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: dnsmessage.MustNewName(name + "."), Class: dnsmessage.ClassINET, TTL: ttl}}
	switch a, err := netip.ParseAddr(value); {
	case err != nil:
		r.Header.Type, r.Body = dnsmessage.TypeCNAME, &dnsmessage.CNAMEResource{CNAME: dnsmessage.MustNewName(value + ".")}
	case a.Is4():
		r.Header.Type, r.Body = dnsmessage.TypeA, &dnsmessage.AResource{A: a.As4()}
	default:
		r.Header.Type, r.Body = dnsmessage.TypeAAAA, &dnsmessage.AAAAResource{AAAA: a.As16()}
	}
	return r
}

// DNSZone answers like a recursive server. values returns the addresses of a name, or the
// target of its CNAME, or nothing if it does not exist.
func DNSZone(ttl uint32, values func(name string) []string) DNSHandler {
	return func(query, reply *dnsmessage.Message) bool {
		for next := DNSName(query); next != ""; {
			name, list := next, values(next)
			if next = ""; len(list) == 0 {
				reply.RCode = dnsmessage.RCodeNameError
			}
			for _, value := range list {
				r := DNSRecord(name, ttl, value)
				if r.Header.Type == dnsmessage.TypeCNAME {
					next = value
				} else if r.Header.Type != query.Questions[0].Type {
					continue
				}
				reply.Answers = append(reply.Answers, r)
			}
		}
		return true
	}
}

// ServeDNS answers over UDP and TCP on an address with a port in a namespace (nil: the host),
// until the test ends or you call stop.
func ServeDNS(t testing.TB, ns *Namespace, addr string, handler DNSHandler) (stop func()) {
	t.Helper()
	suite.Root(t)
	stop, err := StartDNS(ns, addr, handler)
	if err != nil {
		t.Fatalf("serve DNS on %s: %v", addr, err)
	}
	t.Cleanup(stop)
	return stop
}

// StartDNS is like ServeDNS, for a program that is no test.
func StartDNS(ns *Namespace, addr string, handler DNSHandler) (stop func(), err error) {
	var udp net.PacketConn
	var tcp net.Listener
	err = ns.within(func() (err error) {
		if udp, err = net.ListenPacket("udp", addr); err != nil {
			return err
		}
		if tcp, err = net.Listen("tcp", addr); err != nil {
			return errors.Join(err, udp.Close())
		}
		return udp.(*net.UDPConn).SetReadBuffer(4 << 20)
	})
	if err != nil {
		return nil, err
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			query := make([]byte, 1500)
			n, from, err := udp.ReadFrom(query)
			if err != nil {
				return
			}
			all.Go(func() {
				if reply := handler.reply(query[:n], true); reply != nil {
					_, _ = udp.WriteTo(reply, from)
				}
			})
		}
	})
	all.Go(func() {
		for {
			conn, err := tcp.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			all.Go(func() { handler.serve(conn) })
		}
	})
	return func() { udp.Close(); tcp.Close(); all.Wait() }, nil
}

func (h DNSHandler) serve(conn net.Conn) {
	defer conn.Close()
	for {
		query, err := ReadDNS(conn)
		if err != nil {
			return
		}
		if reply := h.reply(query, false); reply != nil && WriteDNS(conn, reply) != nil {
			return
		}
	}
}

func (h DNSHandler) reply(message []byte, overUDP bool) []byte {
	var query dnsmessage.Message
	if query.Unpack(message) != nil || len(query.Questions) != 1 {
		return nil
	}
	reply, room := dnsmessage.Message{Header: query.Header, Questions: query.Questions}, 512
	reply.Response, reply.RecursionAvailable, reply.AuthenticData = true, true, false
	for _, r := range query.Additionals {
		if r.Header.Type == dnsmessage.TypeOPT {
			room, r.Body = max(room, int(r.Header.Class)), &dnsmessage.OPTResource{}
			reply.Additionals = append(reply.Additionals, r)
		}
	}
	if !h(&query, &reply) {
		return nil
	}
	for {
		packed, err := reply.Pack()
		if err != nil {
			panic(err)
		}
		if !overUDP || len(packed) <= room {
			return packed
		}
		reply.Truncated, reply.Answers = true, reply.Answers[:len(reply.Answers)/2]
	}
}

// WriteDNS sends a message over UDP, or with its length over TCP.
func WriteDNS(conn net.Conn, message []byte) error {
	if _, isTCP := conn.(*net.TCPConn); isTCP {
		message = append(binary.BigEndian.AppendUint16(nil, uint16(len(message))), message...)
	}
	_, err := conn.Write(message)
	return err
}

// ReadDNS is the counterpart of WriteDNS.
func ReadDNS(conn net.Conn) ([]byte, error) {
	if _, isTCP := conn.(*net.TCPConn); !isTCP {
		message := make([]byte, 4096)
		n, err := conn.Read(message)
		return message[:n], err
	}
	var size uint16
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	message := make([]byte, size)
	_, err := io.ReadFull(conn, message)
	return message, err
}

// DNSQuery returns a query for a name without the final dot.
func DNSQuery(name string, kind dnsmessage.Type) *dnsmessage.Message {
	return &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: 7, RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name + "."), Type: kind, Class: dnsmessage.ClassINET}},
	}
}

// AskDNS sends each query once, and then reads as many replies.
func AskDNS(conn net.Conn, queries ...*dnsmessage.Message) ([]dnsmessage.Message, error) {
	for _, q := range queries {
		packed, err := q.Pack()
		if err == nil {
			err = WriteDNS(conn, packed)
		}
		if err != nil {
			return nil, err
		}
	}
	replies := make([]dnsmessage.Message, len(queries))
	for i := range replies {
		packed, err := ReadDNS(conn)
		if err == nil {
			err = replies[i].Unpack(packed)
		}
		if err != nil {
			return replies[:i], err
		}
	}
	return replies, nil
}
