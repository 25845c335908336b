package dockerdns

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// SearchDomain is that of podman's own networks.
const SearchDomain = "dns.podman"

// podmanServers are the first bytes of each address of ServerFor.
var podmanServers = []byte{127, 11}

// ServerFor returns the relay's address for a network of podman. Each network has its own, because
// `podman network disconnect` removes it from resolv.conf.
func ServerFor(networkID string) netip.Addr {
	sum := sha256.Sum256([]byte(networkID))
	return netip.AddrFrom4([4]byte{podmanServers[0], podmanServers[1], sum[0], sum[1]})
}

// Zone has the containers of one network. Its zero value is empty.
type Zone struct {
	Addresses map[string][]netip.Addr // by name, in lower case
	Names     map[string][]string     // by the reverse name of an address
}

// Add gives a container its names, the main one first. Replicas may share one.
func (z *Zone) Add(address netip.Addr, names []string) {
	if z.Addresses == nil {
		z.Addresses = map[string][]netip.Addr{}
		z.Names = map[string][]string{}
	}
	reverse, _ := dns.ReverseAddr(address.String()) // the address is valid
	for _, name := range names {
		name = strings.ToLower(name)
		if slices.Contains(z.Addresses[name], address) {
			continue
		}
		z.Addresses[name] = append(z.Addresses[name], address)
		if _, valid := dns.IsDomainName(name); valid { // podman allows longer names, which would spoil the reply
			z.Names[reverse] = append(z.Names[reverse], dns.Fqdn(name))
		}
	}
}

// Siblings takes the place of dockerd for a container of podman, whose DNS server ignores the
// networks of plugins.
type Siblings struct {
	mu       sync.Mutex
	zones    []*Zone
	outdated context.CancelFunc // wakes send
}

// Set does not wait for the worker. Do not change the zones afterwards.
func (s *Siblings) Set(zones []*Zone) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.zones = zones; s.outdated != nil {
		s.outdated()
	}
}

// current returns the zones, and a context that ends if they change.
func (s *Siblings) current(ctx context.Context) ([]*Zone, context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, s.outdated = context.WithCancel(ctx)
	return s.zones, ctx
}

// send tells a worker the zones and each change. Without zones, the worker has mknetd ask dockerd.
func (s *Siblings) send(ctx context.Context, worker io.Writer) {
	for ctx.Err() == nil {
		zones, valid := s.current(ctx)
		if json.NewEncoder(worker).Encode(zones) != nil {
			return
		}
		<-valid.Done()
	}
}

// readZones returns false if mknetd has ended.
func (w *worker) readZones(from *json.Decoder) bool {
	var zones *[]*Zone
	err := from.Decode(&zones)
	if err == nil {
		w.zones.Store(zones)
	}
	return err == nil
}

// askSiblings also reports whether the reply ends the search.
func (w *worker) askSiblings(network string, query *dns.Msg, packed []byte) (_ []byte, final bool) {
	zones := w.zones.Load()
	if zones == nil {
		reply := w.host.call(kindOf(network)|forDockerd, packed).message
		return reply, isFinal(reply)
	}
	reply := lookUp(*zones, query)
	if final = reply != nil; !final { // as dockerd does, so that the client need not wait if no server is allowed
		reply = new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
	}
	if network == "udp" {
		reply.Truncate(dns.MinMsgSize)
	}
	packed, err := reply.Pack()
	return packed, final && err == nil
}

// lookUp returns nil if the name is for other servers. The TTL is 0, because a restart changes the address.
func lookUp(zones []*Zone, query *dns.Msg) *dns.Msg {
	if len(query.Question) != 1 || query.Response {
		return nil
	}
	q := query.Question[0]
	name, ours := strings.CutSuffix(strings.TrimSuffix(strings.ToLower(q.Name), "."), "."+SearchDomain)
	reply := new(dns.Msg).SetRcode(query, dns.RcodeNameError)
	reply.RecursionAvailable = true
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET}
	for _, zone := range zones {
		for _, target := range zone.Names[strings.ToLower(q.Name)] {
			ours, reply.Rcode = true, dns.RcodeSuccess
			if q.Qtype == dns.TypePTR {
				reply.Answer = append(reply.Answer, &dns.PTR{Hdr: header, Ptr: target})
			}
		}
		for _, a := range zone.Addresses[name] {
			ours, reply.Rcode = true, dns.RcodeSuccess
			if q.Qtype == dns.TypeA && a.Is4() {
				reply.Answer = append(reply.Answer, &dns.A{Hdr: header, A: a.AsSlice()})
			} else if q.Qtype == dns.TypeAAAA && a.Is6() {
				reply.Answer = append(reply.Answer, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
			}
		}
	}
	if !ours {
		return nil
	}
	return reply
}
