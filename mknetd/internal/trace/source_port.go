package trace

import (
	"errors"
	"math/rand/v2"
	"net/netip"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/datapath/table"
)

// portRange is a range of source ports.
type portRange struct{ first, count int }

var (
	probePorts = portRange{10000, 20000} // below the ports that Linux gives to clients
	tracePorts = portRange{40000, 20000} // among them, because an ACL may admit replies only there
)

var errPortsInUse = errors.New("connections to that port use nearly all source ports that mknetd can take")

func (r portRange) random() uint16 { return uint16(r.first + rand.IntN(r.count)) }

// next offers a random port to freePort.
func (r portRange) next() (uint16, error) { return r.random(), nil }

// entryOf returns the conntrack entry that a flow from this source port makes.
func entryOf(f flow, sourcePort uint16) conntrack.Flow {
	return conntrack.Flow{
		Protocol: f.number(),
		From:     netip.AddrPortFrom(f.From, sourcePort),
		To:       netip.AddrPortFrom(f.To, f.Port),
	}
}

// freePort asks next for source ports until one has no conntrack entry between the flow's ends. It returns
// errPortsInUse if it finds none. A packet with the ports of an entry would join that connection, and skip the rules
// for new ones. The identifier of a ping is not checked, because few pings run at once.
func (in *injector) freePort(f flow, next func() (uint16, error)) (uint16, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.openLocked(); err != nil {
		return 0, err
	}
	return in.freePortLocked(f, next)
}

func (in *injector) freePortLocked(f flow, next func() (uint16, error)) (uint16, error) {
	const tries = 256 // if a tenth of the ports is free, all fail once in 10^11 times
	for range tries {
		port, err := next()
		if err != nil {
			return 0, err
		}
		entry := entryOf(f, port)
		query := entry
		query.Zone = table.QueryZone
		isQuery := f.Port == dnsPort && query.Exists(in.conntrack)
		if !isQuery && !entry.Exists(in.conntrack) {
			return port, nil
		}
	}
	return 0, errPortsInUse
}
