package forwarder

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"net/netip"
	"strings"

	dns "golang.org/x/net/dns/dnsmessage"
)

const (
	headerBytes   = 12
	plainBytes    = 512  // of a UDP reply without EDNS (RFC 1035, 4.2.1)
	ednsBytes     = 1232 // of one with EDNS: it fits the smallest MTU of IPv6
	maxQueryBytes = 4096

	badVersion dns.RCode = 16 // RFC 6891, 6.1.3
)

// query is all that we keep of a client's message. Other records and EDNS options could
// carry data out of the node, and are dropped.
type query struct {
	header   dns.Header
	question dns.Question // Name.Length is 0 if it was unreadable
	name     string       // lower case, without the final dot
	edns     bool
	dnssecOK bool
	udpBytes int
	pass     Pass
	upstream []byte // the query that we send

	servers  []netip.AddrPort // in the order in which they get it
	failedAt []netip.AddrPort // those that have replied SERVFAIL or REFUSED
}

// parseQuery returns nil for a message that deserves no reply, and a code if it is invalid.
func parseQuery(message []byte) (*query, dns.RCode) {
	var p dns.Parser
	header, err := p.Start(message)
	if err != nil || header.Response {
		return nil, 0
	}
	q := &query{header: header, udpBytes: plainBytes}
	q.question, err = p.Question()
	if header.OpCode != 0 {
		return q, dns.RCodeNotImplemented
	}
	// The counts are checked first, because each record can cost a long walk through pointers.
	count := func(section int) int { return int(binary.BigEndian.Uint16(message[4+2*section:])) }
	if err != nil || count(0) != 1 || count(1)+count(2)+count(3) > 8 ||
		p.SkipAllQuestions() != nil || p.SkipAllAnswers() != nil || p.SkipAllAuthorities() != nil {
		return q, dns.RCodeFormatError
	}
	q.name = canonical(&q.question.Name)
	for {
		h, err := p.AdditionalHeader()
		switch {
		case errors.Is(err, dns.ErrSectionDone):
			return q, dns.RCodeSuccess
		case err != nil, p.SkipAdditional() != nil, h.Type == dns.TypeOPT && q.edns:
			return q, dns.RCodeFormatError
		case h.Type == dns.TypeOPT:
			q.edns, q.dnssecOK, q.udpBytes = true, h.DNSSECAllowed(), min(max(int(h.Class), plainBytes), ednsBytes)
			if version := byte(h.TTL >> 16); version != 0 {
				return q, badVersion
			}
		}
	}
}

// canonical folds only ASCII letters (RFC 4343). The parser refuses dots inside a label.
func canonical(n *dns.Name) string {
	text := n.Data
	for i, c := range text[:n.Length] {
		text[i] = lower(c)
	}
	return strings.TrimSuffix(string(text[:n.Length]), ".")
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

// prepare builds the query for the servers, with an ID that the client does not know.
func (q *query) prepare() (err error) {
	var id [2]byte
	_, _ = rand.Read(id[:]) // never fails
	question := q.question
	copy(question.Name.Data[:], q.name)
	q.upstream, err = q.build(dns.Header{ID: binary.BigEndian.Uint16(id[:]), AuthenticData: q.header.AuthenticData}, &question, q.udpBytes)
	return err
}

// empty returns a reply without records. It has no SOA, so clients do not cache it, and a
// new rule works at once.
func (q *query) empty(code dns.RCode) []byte { return q.emptyWith(dns.Header{RCode: code}) }

func (q *query) emptyWith(h dns.Header) []byte {
	h.ID, h.OpCode, h.Response, h.RecursionAvailable = q.header.ID, q.header.OpCode, true, true
	reply, err := q.build(h, &q.question, ednsBytes)
	if err != nil {
		reply, _ = q.build(h, &dns.Question{}, ednsBytes) // only a question can be wrong
	}
	return reply
}

func (q *query) build(h dns.Header, question *dns.Question, udpBytes int) ([]byte, error) {
	code := h.RCode
	h.RCode, h.RecursionDesired, h.CheckingDisabled = code&0xf, q.header.RecursionDesired, q.header.CheckingDisabled
	b := dns.NewBuilder(make([]byte, 0, 32+int(question.Name.Length)), h)
	if question.Name.Length > 0 {
		if err := errors.Join(b.StartQuestions(), b.Question(*question)); err != nil {
			return nil, err
		}
	}
	if q.edns {
		var opt dns.ResourceHeader
		if err := opt.SetEDNS0(udpBytes, code, q.dnssecOK); err != nil {
			return nil, err
		}
		if err := errors.Join(b.StartAdditionals(), b.OPTResource(opt, dns.OPTResource{})); err != nil {
			return nil, err
		}
	}
	return b.Finish()
}
