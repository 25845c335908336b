package forwarder

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
)

func admitAll(netip.Addr, string, uint16) (Pass, error) { return Pass{}, nil }

// message returns a query for wWw.test, after the change.
func message(t testing.TB, change func(*dns.Message)) []byte {
	m := netlab.DNSQuery("wWw.test", dns.TypeA)
	change(m)
	packed, err := m.Pack()
	must(t, err)
	return packed
}

func unchanged(*dns.Message) {}

func addOPT(m *dns.Message, version uint32) {
	m.Additionals = append(m.Additionals, dns.Resource{Header: dns.ResourceHeader{Name: dns.MustNewName("."), Class: 4096, TTL: version << 16}, Body: &dns.OPTResource{}})
}

func replyWith(t testing.TB, records ...dns.Resource) []byte {
	return message(t, func(m *dns.Message) { m.Response, m.Answers = true, records })
}

func answerOf(reply []byte) Answer {
	records, _ := readRecords(reply)
	return readAnswer(reply, records)
}

func TestInvalidQueries(t *testing.T) {
	const none dns.RCode = 99
	good := message(t, unchanged)
	withName := func(name string) []byte { return slices.Concat(good[:headerBytes], []byte(name+"\x00\x01\x00\x01")) }
	for name, c := range map[string]struct {
		message []byte
		want    dns.RCode
	}{
		"half a header":    {good[:11], none},
		"a reply":          {replyWith(t), none},
		"half a question":  {good[:16], dns.RCodeFormatError},
		"no question":      {message(t, func(m *dns.Message) { m.Questions = nil }), dns.RCodeFormatError},
		"a pointer loop":   {withName("\xc0\x0c"), dns.RCodeFormatError},
		"a dot in a label": {withName("\x05x.www\x04test\x00"), dns.RCodeFormatError},
		"an update":        {message(t, func(m *dns.Message) { m.OpCode = 5 }), dns.RCodeNotImplemented},
		"two OPT records":  {message(t, func(m *dns.Message) { addOPT(m, 0); addOPT(m, 0) }), dns.RCodeFormatError},
		"a zone transfer":  {message(t, func(m *dns.Message) { m.Questions[0].Type = dns.TypeAXFR }), dns.RCodeRefused},
		"EDNS 1":           {message(t, func(m *dns.Message) { addOPT(m, 1) }), badVersion},
	} {
		q, reply := (&Forwarder{Admit: admitAll}).begin(netip.Addr{}, c.message)
		got := none
		if m := new(dns.Message); reply != nil {
			must(t, m.Unpack(reply))
			if got = m.RCode; len(m.Additionals) > 0 {
				got = m.Additionals[0].Header.ExtendedRCode(got)
			}
		}
		if q != nil || got != c.want {
			t.Errorf("%s: forwarded %t, code %v; want %v", name, q != nil, got, c.want)
		}
	}
}

func TestReadAnswer(t *testing.T) {
	record := netlab.DNSRecord
	two := replyWith(t, record("www.test", 5, "192.0.2.1"), record("www.test", 5, "192.0.2.2"))
	for want, reply := range map[string][]byte{
		"[192.0.2.1] [a.test b.test] 9s": replyWith(t, record("B.test", 1, "192.0.2.1"), record("a.test", 9, "b.TEST"), record("WWW.test", 2, "a.test"), record("c.test", 99, "192.0.2.2")),
		"[] [a.test www.test] 0s":        replyWith(t, record("www.test", 0, "a.test"), record("a.test", 0, "www.test")),
		"[192.0.2.1] [] 0s":              replyWith(t, record("www.test", math.MaxUint32, "192.0.2.1")),
		"[192.0.2.1] [] 5s":              two[:len(two)-1],
	} {
		if got := fmt.Sprint(answerOf(reply).Addresses, answerOf(reply).Aliases, answerOf(reply).TTL); got != want {
			t.Errorf("%q: %s, want %s", reply, got, want)
		}
	}
}

func TestOnlyTheRightReplyCounts(t *testing.T) {
	q, _ := (&Forwarder{Admit: admitAll}).begin(netip.Addr{}, message(t, unchanged))
	reply := replyWith(t, netlab.DNSRecord("www.test", 0, "192.0.2.1"))
	copy(reply, q.upstream[:2])
	for field, at := range map[string]int{"ID": 0, "QR": 2, "count": 5, "name": 14, "type": 23, "class": 25} {
		wrong := slices.Clone(reply)
		if wrong[at] ^= 0x80; q.answeredBy(wrong) || !q.answeredBy(reply) {
			t.Errorf("the %s does not decide", field)
		}
	}
	q.pass.Open = func(Answer) error { return errors.New("the map is full") }
	if got := codeOf(q.finish(reply, plainBytes)); got != dns.RCodeServerFailure {
		t.Errorf("an address that did not open: %v, want SERVFAIL", got)
	}
}

func TestServerWithoutEDNS(t *testing.T) {
	q, _ := (&Forwarder{Admit: admitAll}).begin(netip.Addr{}, message(t, func(m *dns.Message) { addOPT(m, 0) }))
	var got dns.Message
	must(t, got.Unpack(q.finish(message(t, func(m *dns.Message) { m.Response, m.RCode, m.Questions = true, dns.RCodeFormatError, nil }), plainBytes)))
	if got.RCode != dns.RCodeFormatError || len(got.Additionals) > 0 {
		t.Errorf("got %v, want FORMERR without OPT, so that the client asks again without EDNS", got)
	}
}

// A TCP stream is cut into messages without losing or adding a byte.
func FuzzStream(f *testing.F) {
	var stream bytes.Buffer
	must(f, errors.Join(writeMessage(&stream, message(f, unchanged)), writeMessage(&stream, replyWith(f))))
	f.Add(stream.Bytes())
	f.Fuzz(func(t *testing.T, stream []byte) {
		var again bytes.Buffer
		for r := bytes.NewReader(stream); ; {
			message, err := readMessage(r, maxQueryBytes)
			if err != nil {
				return
			}
			if must(t, writeMessage(&again, message)); len(message) < headerBytes || !bytes.Equal(again.Bytes(), stream[:len(stream)-r.Len()]) {
				t.Fatalf("read %q", again.Bytes())
			}
		}
	})
}

// Whatever a client sends, a server sees only the name that Admit has seen.
func FuzzQuery(f *testing.F) {
	f.Add(message(f, unchanged))
	f.Add(message(f, func(m *dns.Message) {
		addOPT(m, 0)
		m.Answers = []dns.Resource{netlab.DNSRecord("a.test", 0, "www.test")}
	}))
	f.Add(message(f, func(m *dns.Message) { m.Questions[0].Name = dns.MustNewName(".") }))
	f.Fuzz(func(t *testing.T, message []byte) {
		var admitted string
		q, reply := (&Forwarder{Admit: func(_ netip.Addr, name string, _ uint16) (Pass, error) {
			admitted = name
			return Pass{}, nil
		}}).begin(netip.Addr{}, message)
		var m dns.Message
		if q != nil {
			const fixedBytes = headerBytes + 2 + 4 + 11 // ends of the name, type and class, an empty OPT
			must(t, m.Unpack(q.upstream))
			if m.Questions[0].Name.String() != admitted+"." || len(q.upstream) > fixedBytes+len(admitted) {
				t.Fatalf("admitted %q, sent %q", admitted, q.upstream)
			}
			echo := slices.Clone(q.upstream)
			if echo[2] |= 0x80; !q.answeredBy(echo) {
				t.Fatalf("%q is not taken for a reply", echo)
			}
			reply = q.finish(echo, q.udpBytes)
		}
		if reply != nil && (m.Unpack(reply) != nil || !m.Response || !slices.Equal(reply[:2], message[:2]) || q != nil && m.Questions[0] != q.question) {
			t.Fatalf("the client gets %q", reply)
		}
	})
}

// Whatever a server sends, only addresses of its answer section open, and the client gets no others.
func FuzzReply(f *testing.F) {
	f.Add(replyWith(f, netlab.DNSRecord("www.test", 1, "a.test"), netlab.DNSRecord("a.test", 1, "192.0.2.1"), netlab.DNSRecord("a.test", 1, "::1")))
	f.Add(message(f, func(m *dns.Message) { m.Response, m.RCode, m.Questions = true, dns.RCodeFormatError, nil }))
	f.Fuzz(func(t *testing.T, reply []byte) {
		q, _ := (&Forwarder{Admit: admitAll}).begin(netip.Addr{}, message(t, unchanged))
		if copy(q.upstream[:2], reply); !q.answeredBy(reply) {
			return
		}
		var whole dns.Message
		readable := whole.Unpack(reply) == nil
		var opened []netip.Addr
		q.pass.Open = func(a Answer) error {
			opened = a.Addresses
			for _, address := range a.Addresses {
				if readable && !slices.ContainsFunc(whole.Answers, func(r dns.Resource) bool {
					if body, ok := r.Body.(*dns.AAAAResource); ok {
						return netip.AddrFrom16(body.AAAA) == address
					}
					body, ok := r.Body.(*dns.AResource)
					return ok && netip.AddrFrom4(body.A) == address
				}) {
					t.Errorf("%s opens", address)
				}
			}
			return nil
		}
		got := q.finish(slices.Clone(reply), plainBytes)
		if len(got) < headerBytes || len(got) > plainBytes {
			t.Fatalf("the client gets %d bytes", len(got))
		}
		records, _ := readRecords(got)
		for _, r := range records {
			if a, _ := netip.AddrFromSlice(r.data); r.section == answers && r.kind == dns.TypeA && r.class == dns.ClassINET && a.Is4() && !slices.Contains(opened, a) {
				t.Errorf("the client gets %s, which is closed", a)
			}
		}
	})
}
