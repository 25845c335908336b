package forwarder

import (
	"net/netip"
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

// Probe asks each server whether it is alive, so that WereUp can tell a server that is down from one that never was
// up. earlier is a former result of WereUp.
func (f *Forwarder) Probe(earlier []netip.AddrPort) {
	for _, s := range *f.servers.Load() {
		if slices.Contains(earlier, s.address) {
			s.wasUp.Store(true)
		}
		s.probe()
	}
}

// WereUp returns the servers that have ever answered a probe.
func (f *Forwarder) WereUp() (all []netip.AddrPort) {
	for _, s := range *f.servers.Load() {
		if s.wasUp.Load() {
			all = append(all, s.address)
		}
	}
	return all
}
