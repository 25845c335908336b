package containers

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/policy"
)

// lookupTime is short, because the resolver answers these names itself.
const lookupTime = time.Second

// extraHosts looks up the names of --add-host in a container's stead. The container finds them in its
// /etc/hosts, but only an answer of the resolver opens an address. A rule for the address would need no
// lookup, but would end the check of TLS server names there.
type extraHosts struct {
	cancel context.CancelFunc
	work   sync.WaitGroup
}

type lookup struct {
	gateway netip.Addr // selects the link; the resolver gets the queries for every server
	peer    policy.Peer
}

// extraLookups returns the names of ExtraHosts that the present policies allow.
func (s *Server) extraLookups(all []*member) (lookups []lookup) {
	for _, m := range all {
		if m.ExtraHosts == "" || m.Arriving {
			continue
		}
		ep, _ := s.endpointOf(m) // without one there is no policy
		own, err := policy.ParseOwn([]byte(ep.Policy))
		if err != nil {
			continue
		}
		for _, peer := range allowlist.FromHosts(own.Spec, m.ExtraHosts) {
			lookups = append(lookups, lookup{m.IPAM.Gateway, peer})
		}
	}
	return lookups
}

// keepOpen returns after the first lookups, and repeats them before their addresses close.
func (e *extraHosts) keepOpen(path string, lookups []lookup, keep time.Duration) {
	e.stop()
	if len(lookups) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	e.cancel = cancel
	round := func() (pause time.Duration) {
		if slices.ContainsFunc(lookups, func(l lookup) bool { return l.send(path) != nil }) {
			return sweepEvery // doctor names a resolver that does not answer
		}
		return max(keep/2, sweepEvery)
	}
	pause := round()
	e.work.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
				pause = round()
			}
		}
	})
}

func (e *extraHosts) stop() {
	if e.cancel != nil {
		e.cancel()
		e.work.Wait()
	}
}

func (l lookup) query() ([]byte, error) {
	name, err := dnsmessage.NewName(l.peer.Domain + ".")
	if err != nil {
		return nil, err
	}
	question := dnsmessage.Question{Name: name, Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	if l.peer.Address.Is6() {
		question.Type = dnsmessage.TypeAAAA
	}
	query := dnsmessage.Message{Questions: []dnsmessage.Question{question}}
	return query.Pack()
}

func (l lookup) send(path string) error {
	query, err := l.query()
	if err != nil {
		return err
	}
	ns, err := netns.Open(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	var conn *net.UDPConn
	err = ns.Do(func() (err error) {
		conn, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(l.gateway, 53)))
		return err
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(lookupTime)) // fails only for a closed socket
	if _, err := conn.Write(query); err != nil {
		return err
	}
	reply := make([]byte, 512)
	size, err := conn.Read(reply)
	if err != nil {
		return err
	}
	header, err := new(dnsmessage.Parser).Start(reply[:size])
	if header.RCode == dnsmessage.RCodeServerFailure {
		return fmt.Errorf("look up %s: %s", l.peer.Domain, header.RCode)
	}
	return err
}
