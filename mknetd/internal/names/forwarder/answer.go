package forwarder

import (
	"math"
	"net/netip"
	"slices"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"
)

const (
	// maxAliases limits a chain of CNAMEs. Recursive servers give up earlier.
	maxAliases = 32

	typeRRSIG dns.Type = 46
)

// Answer is what a reply says about the name in its question.
type Answer struct {
	Addresses []netip.Addr  // do not change them
	Aliases   []string      // targets of CNAMEs, in lower case and without the final dot
	TTL       time.Duration // the longest of these records

	shortest        uint32 // TTL, in seconds
	hasIPv6, signed bool
	strays          bool // the reply also has addresses of unrelated names
}

// readAnswer follows the CNAMEs from the question, in whichever order the server has put them.
// If they lead to no address, all addresses in the answer section count, as they do for musl
// and Go. Caches send such replies for a DNAME, and some servers after they flatten a CNAME.
func readAnswer(reply []byte, records []record) Answer {
	a, question := Answer{shortest: math.MaxInt32}, records[0]
	var addresses, aliases []record
	for _, r := range records {
		switch {
		case r.section != answers || r.class != dns.ClassINET:
		case r.kind == dns.TypeA && len(r.data) == 4:
			addresses = append(addresses, r)
		case r.kind == dns.TypeCNAME:
			aliases = append(aliases, r)
		case r.kind == dns.TypeAAAA && len(r.data) == 16:
			addresses, a.hasIPv6 = append(addresses, r), true
		case r.kind == typeRRSIG:
			a.signed = true
		}
	}
	for name := question.owner; len(a.Aliases) < maxAliases; {
		at := slices.IndexFunc(aliases, func(r record) bool { return r.owner == name })
		if at < 0 {
			break
		}
		target, _, err := readName(reply, aliases[at].dataAt)
		if err != nil || slices.Contains(a.Aliases, target) {
			break
		}
		a.lasts(aliases[at].ttl)
		name, a.Aliases = target, append(a.Aliases, target)
	}
	onChain := func(r record) bool { return r.owner == question.owner || slices.Contains(a.Aliases, r.owner) }
	all := !slices.ContainsFunc(addresses, func(r record) bool { return r.kind == question.kind && onChain(r) })
	for _, r := range addresses {
		if asked := r.kind == question.kind; onChain(r) || all && asked {
			address, _ := netip.AddrFromSlice(r.data) // its length is right
			a.Addresses = append(a.Addresses, address)
			a.lasts(r.ttl)
		} else if asked {
			a.strays = true
		}
	}
	return a
}

func (a *Answer) lasts(seconds uint32) {
	if seconds > math.MaxInt32 { // RFC 2181, 8
		seconds = 0
	}
	a.TTL, a.shortest = max(a.TTL, time.Duration(seconds)*time.Second), min(a.shortest, seconds)
}
