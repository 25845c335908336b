package loopback

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
)

// errRemoved ends the connections of a port with a reset, so that no half reply looks whole.
var errRemoved = errors.New("the port was closed")

// ListenError says that a Port cannot be opened. For a published port, the cause is on the host.
type ListenError struct {
	Port Port
	Err  error
}

func (e *ListenError) Error() string { return fmt.Sprintf("port %d: %v", e.Port.Host, e.Err) }
func (e *ListenError) Unwrap() error { return e.Err }

// Add opens all of these ports, or none. It returns those that no earlier call has opened.
func (r *Relay) Add(ports []Port) (added []Port, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	named, automatic := r.portsLocked()
	if err := Check(slices.Concat(named, ports)); err != nil {
		return nil, err
	}
	// No port is served until all listen, so a failed call lets no connection through.
	listening := map[Port][]*net.TCPListener{}
	for _, p := range ports {
		if slices.Contains(named, p) || slices.Contains(added, p) {
			continue
		}
		added = append(added, p)
		if slices.Contains(automatic, p) {
			continue
		}
		listeners, err := r.listenLocked(p)
		if err != nil {
			for _, earlier := range listening {
				closeAll(earlier)
			}
			return nil, err
		}
		listening[p] = listeners
	}
	for _, p := range added {
		if !p.Published {
			r.withdrawLocked(automaticPort(p.Inside)) // its server has just ended, and it would close a circle
		}
		r.serveLocked(p, listening[p]).automatic = false
	}
	return added, nil
}

// Remove closes ports, and resets their connections. Afterwards no byte passes.
func (r *Relay) Remove(ports []Port) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range ports {
		r.removeLocked(p)
	}
}

// Ports returns the open ports of Add, and those of PublishServers.
func (r *Relay) Ports() (named, automatic []Port) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.portsLocked()
}

func (r *Relay) portsLocked() (named, automatic []Port) {
	for _, way := range r.order {
		switch {
		case way.listeners == nil:
		case way.automatic:
			automatic = append(automatic, way.Port)
		default:
			named = append(named, way.Port)
		}
	}
	return named, automatic
}

func (r *Relay) ends(p Port) (clients, servers end) {
	inside := end{
		namespace: r.inside,
		address:   p.InsideAddress,
		port:      p.Inside,
		connect:   r.Connect,
	}
	host := end{namespace: r.host, address: p.Address, port: p.Host}
	if p.Published {
		return host, inside
	}
	return inside, host
}

func (r *Relay) listenLocked(p Port) ([]*net.TCPListener, error) {
	if r.closed {
		return nil, net.ErrClosed
	}
	clients, _ := r.ends(p)
	listeners, err := listen(clients)
	if err != nil {
		closeAll(listeners)
		return nil, &ListenError{Port: p, Err: err}
	}
	return listeners, nil
}

// serveLocked gives listeners to the route of a port. A route outlasts them, and keeps its counts.
func (r *Relay) serveLocked(p Port, listeners []*net.TCPListener) *route {
	way := r.routes[p]
	if way == nil {
		_, servers := r.ends(p)
		way = &route{Port: p, servers: servers}
		r.routes[p] = way
		r.order = append(r.order, way)
	}
	if way.abort == nil {
		ctx, abort := context.WithCancelCause(context.Background())
		way.abort = abort
		way.accept = func(l *net.TCPListener) { r.serve(ctx, l, way) }
	}
	for _, l := range listeners {
		way.listeners = append(way.listeners, l)
		way.accepting.Add(1)
		way.work.Go(func() {
			defer way.accepting.Add(-1)
			way.accept(l)
		})
	}
	return way
}

// withdrawLocked frees a port, but its connections go on.
func (r *Relay) withdrawLocked(p Port) {
	if way := r.routes[p]; way != nil {
		closeAll(way.listeners)
		way.listeners = nil
	}
}

func (r *Relay) removeLocked(p Port) {
	r.withdrawLocked(p)
	if way := r.routes[p]; way != nil && way.abort != nil {
		way.abort(errRemoved)
		way.work.Wait()
		way.abort = nil
	}
}

func closeAll(listeners []*net.TCPListener) {
	for _, l := range listeners {
		_ = l.Close() // serve may have closed it
	}
}
