package forwarder

import (
	"bytes"
	"encoding/binary"
	"math"
	"net/netip"
	"slices"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
)

// maxAliases limits a chain of CNAMEs. Recursive servers give up earlier.
const maxAliases = 32

// Answer is what a reply says about the name in its question.
type Answer struct {
	Addresses []netip.Addr  // IPv4
	Aliases   []string      // targets of CNAMEs, in lower case and without the final dot
	TTL       time.Duration // the longest of these records

	hasIPv6 bool
}

func codeOf(reply []byte) dns.RCode { return dns.RCode(reply[3] & 0xf) }

func hasQuestion(reply []byte) bool { return binary.BigEndian.Uint16(reply[4:]) != 0 }

func hasAnswers(reply []byte) bool { return binary.BigEndian.Uint16(reply[6:]) != 0 }

// failed returns true if another server may know better.
func failed(reply []byte) bool {
	return codeOf(reply) == dns.RCodeServerFailure || codeOf(reply) == dns.RCodeRefused
}

// answeredBy returns true if the message is a reply to our query (RFC 5452, 9.1).
func (q *query) answeredBy(reply []byte) bool {
	const responseToQuery, responseAndOpCode = 0x80, 0xf8
	if len(reply) < headerBytes || !bytes.Equal(reply[:2], q.upstream[:2]) || reply[2]&responseAndOpCode != responseToQuery {
		return false
	}
	if !hasQuestion(reply) { // some servers refuse a query without repeating it
		return codeOf(reply) != dns.RCodeSuccess && codeOf(reply) != dns.RCodeNameError
	}
	end := headerBytes + 1
	if q.name != "" {
		end += len(q.name) + 1
	}
	return len(reply) >= end+4 && bytes.Equal(reply[4:6], q.upstream[4:6]) && bytes.Equal(reply[end:end+4], q.upstream[end:end+4]) &&
		slices.EqualFunc(reply[headerBytes:end], q.upstream[headerBytes:end], func(got, sent byte) bool { return lower(got) == sent })
}

// finish opens the addresses in a server's reply, and turns it into the client's. Its records
// stay as they are, so that unknown types and signatures work.
func (q *query) finish(reply []byte, maxBytes int) []byte {
	switch {
	case !hasQuestion(reply):
		// By a FORMERR without OPT a client learns that the server knows no EDNS (RFC 6891, 7).
		q.edns = q.edns && binary.BigEndian.Uint16(reply[10:]) != 0
		return q.empty(codeOf(reply))
	case len(reply) > maxBytes:
		return q.emptyWith(dns.Header{Truncated: true})
	}
	answer := readAnswer(reply, q.name)
	if q.pass.Open != nil && hasAnswers(reply) && q.pass.Open(answer) != nil {
		return q.empty(dns.RCodeServerFailure)
	}
	if q.pass.HideIPv6 && answer.hasIPv6 && q.question.Type == dns.TypeAAAA {
		return q.empty(dns.RCodeSuccess)
	}
	binary.BigEndian.PutUint16(reply, q.header.ID)
	for i, c := range q.question.Name.Data[:len(q.name)] { // some clients check their random case
		if c != '.' {
			reply[headerBytes+1+i] = c
		}
	}
	return reply
}

// record is an A, AAAA or CNAME record.
type record struct {
	owner, target string
	address       netip.Addr
	ttl           uint32
	kind          dns.Type
}

// readAnswer follows the CNAMEs from name, in whichever order the server has put them.
func readAnswer(reply []byte, name string) (a Answer) {
	records := readRecords(reply, make([]record, 0, 8))
	for {
		next := ""
		for _, r := range records {
			if r.owner != name {
				continue
			}
			switch r.kind {
			case dns.TypeA:
				a.Addresses = append(a.Addresses, r.address)
			case dns.TypeCNAME:
				next = r.target
			default:
				a.hasIPv6 = true
			}
			if r.ttl <= math.MaxInt32 { // else it means 0 (RFC 2181, 8)
				a.TTL = max(a.TTL, time.Duration(r.ttl)*time.Second)
			}
		}
		if next == "" || len(a.Aliases) == maxAliases || slices.Contains(a.Aliases, next) {
			return a
		}
		name, a.Aliases = next, append(a.Aliases, next)
	}
}

// readRecords reads the answer section up to the first damaged record. A truncated reply can
// end anywhere, and clients without TCP use its first part.
func readRecords(reply []byte, records []record) []record {
	var p dns.Parser
	if _, err := p.Start(reply); err != nil || p.SkipAllQuestions() != nil {
		return nil
	}
	for {
		h, err := p.AnswerHeader()
		if err != nil {
			return records
		}
		r, wanted := record{owner: canonical(&h.Name), ttl: h.TTL, kind: h.Type}, h.Class == dns.ClassINET
		switch {
		case h.Type == dns.TypeA && h.Length == 4:
			var body dns.AResource
			body, err = p.AResource()
			r.address = netip.AddrFrom4(body.A)
		case h.Type == dns.TypeCNAME:
			var body dns.CNAMEResource
			body, err = p.CNAMEResource()
			r.target = canonical(&body.CNAME)
		default:
			wanted, err = wanted && h.Type == dns.TypeAAAA, p.SkipAnswer()
		}
		if err != nil {
			return records
		}
		if wanted {
			records = append(records, r)
		}
	}
}
