package members

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/internal/linux/netns"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// lookupTime is short, because the resolver answers these names itself.
const lookupTime = time.Second

// lookupRest is how long no call waits for lookups after one has failed. Otherwise a stopped resolver would
// delay the engines by lookupTime for each container.
const lookupRest = 10 * time.Second

type lookup struct {
	gateway netip.Addr // selects the link; the resolver gets the queries for every server
	peer    policy.Peer
}

// extraLookups returns the names of ExtraHosts that the present policies allow.
func (k *Keeper) extraLookups(all []*wanted.Member) (lookups []lookup) {
	for _, m := range all {
		if m.ExtraHosts == "" || m.Arriving {
			continue
		}
		ep, _ := k.endpointOf(m) // without one there is no policy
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

// openExtraHostsLocked looks up the names of --add-host in a container's stead, and again before their addresses
// close. The container finds them in its /etc/hosts, but only an answer of the resolver opens an address. A rule for
// the address would need no lookup, but would end the check of TLS server names there.
func (k *Keeper) openExtraHostsLocked(c *container, all []*wanted.Member) {
	c.endLookups()
	lookups := k.extraLookups(all)
	if len(lookups) == 0 {
		return
	}
	path := all[0].Netns
	ctx, cancel := context.WithCancel(context.Background())
	c.cancelLookups = cancel
	first := make(chan error, 1)
	go func() {
		err := sendAll(path, lookups)
		first <- err
		for wakeup.Sleep(ctx, k.lookupPause(err)) {
			err = sendAll(path, lookups)
		}
	}()
	if time.Since(k.lookupFailed) < lookupRest {
		return
	}
	if err := <-first; err != nil { // doctor names a resolver that does not answer
		k.lookupFailed = time.Now()
	}
}

func (k *Keeper) lookupPause(last error) time.Duration {
	if last != nil {
		return SweepEvery
	}
	return max(k.cfg.Names.Keep/2, SweepEvery)
}

func (c *container) endLookups() {
	if c.cancelLookups != nil {
		c.cancelLookups()
	}
}

func sendAll(path string, lookups []lookup) error {
	for _, l := range lookups {
		if err := l.send(path); err != nil {
			return err
		}
	}
	return nil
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
