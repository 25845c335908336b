package loopback

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/procsys"
)

// maxAutomatic keeps a namespace from using up the host's ports.
const maxAutomatic = 256

// maxRoutes bounds the memory for a namespace that listens on one port after the other.
const maxRoutes = 4 * maxAutomatic

// ServesLocalhost reports whether a server with this address answers the clients of localhost.
func ServesLocalhost(address netip.Addr) bool {
	return address.IsUnspecified() || slices.Contains(localhost, address)
}

func automaticPort(number uint16) Port { return Port{Host: number, Inside: number, Published: true} }

// PublishServers makes the host's loopback lead to each server that listens inside now, at the same
// port. It frees the ports of servers that have ended, but lets their connections finish: a login
// stops listening before it replies. list returns their sorted ports. PublishServers calls skipped
// for each server that stays unpublished.
func (r *Relay) PublishServers(list func() ([]uint16, error), skipped func(port uint16, why error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	servers, err := list()
	if err != nil {
		return err
	}
	if len(r.order) > maxRoutes {
		r.forgetUnusedLocked()
	}
	named, automatic := r.portsLocked()
	known := map[uint16]bool{}
	for _, p := range named { // the relay's own listeners, and servers whose place the user has chosen
		known[p.Inside] = true
	}
	room := maxAutomatic
	for _, p := range automatic {
		if _, listens := slices.BinarySearch(servers, p.Inside); listens {
			known[p.Inside] = true
			room--
		} else {
			r.withdrawLocked(p)
		}
	}
	lowest := lowestUserPort()
	for _, number := range servers {
		switch {
		case known[number]:
		case int(number) < lowest:
			skipped(number, fmt.Errorf("ports below %d are root's", lowest))
		case room == 0:
			skipped(number, fmt.Errorf("the limit is %d ports", maxAutomatic))
			return nil
		default:
			room-- // also for a failure, which takes as much time
			if err := r.publishLocked(automaticPort(number)); err != nil {
				skipped(number, err)
			}
		}
	}
	return nil
}

// forgetUnusedLocked drops the routes of automatic ports that are closed, and have never had a client.
func (r *Relay) forgetUnusedLocked() {
	var kept []*route
	for _, way := range r.order {
		if way.automatic && way.accepting.Load() == 0 && !way.hadClient.Load() {
			delete(r.routes, way.Port)
		} else {
			kept = append(kept, way)
		}
	}
	r.order = kept
}

func (r *Relay) publishLocked(p Port) error {
	listeners, err := r.listenLocked(p)
	if errors.Is(err, unix.EADDRINUSE) {
		return errors.New("the host uses it")
	}
	if err == nil {
		r.serveLocked(p, listeners).automatic = true
	}
	return err
}

// RemoveAutomatic is Remove for all ports that PublishServers has ever opened.
func (r *Relay) RemoveAutomatic() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, way := range r.order {
		if way.automatic {
			r.removeLocked(way.Port)
		}
	}
}

// lowestUserPort is at least 1024 on each host, because clients trust the servers below it.
// The kernel does not check that for us: the relay has root's capabilities.
func lowestUserPort() int {
	configured, _ := procsys.ReadInt("net/ipv4/ip_unprivileged_port_start")
	return max(configured, 1024)
}

// CanBeAutomatic reports whether PublishServers would open the same port.
func (p Port) CanBeAutomatic() bool {
	return p == automaticPort(p.Inside) && int(p.Inside) >= lowestUserPort()
}
