package forwarder

import (
	"slices"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
)

// LookUp asks the servers for no client. The result is Answered, Failed, Unanswered or Invalid.
func (f *Forwarder) LookUp(name string, kind dns.Type) (Answer, Result) {
	const truncated = 0x02
	text, err := dns.NewName(name + ".")
	q := &query{
		arrived:  time.Now(),
		header:   dns.Header{RecursionDesired: true},
		question: dns.Question{Name: text, Type: kind, Class: dns.ClassINET},
		name:     name,
		udpBytes: maxQueryBytes, // some servers exceed 512 bytes without EDNS
	}
	if err != nil || q.prepare() != nil {
		return Answer{}, Invalid
	}
	reply := f.forward(q, "udp")
	switch {
	case reply == nil:
		return Answer{}, Unanswered
	case failed(reply):
		return Answer{}, Failed
	case reply[2]&truncated != 0:
		reply = f.forward(q, "tcp")
	}
	if reply == nil || failed(reply) {
		return Answer{}, Invalid
	}
	records, err := readRecords(reply)
	if err != nil {
		return Answer{}, Invalid
	}
	return readAnswer(reply, records), Answered
}

// Probe asks each server whether it is alive, so that WasUp can tell a server that is down from one that never was up.
func (f *Forwarder) Probe() {
	for _, s := range *f.servers.Load() {
		s.probe()
	}
}

// WasUp reports whether a server has ever answered a probe.
func (f *Forwarder) WasUp() bool {
	return slices.ContainsFunc(*f.servers.Load(), func(s *server) bool { return s.wasUp.Load() })
}
