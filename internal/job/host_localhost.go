package job

import (
	"context"
	"errors"
	"slices"
	"time"

	"mknet/internal/wakeup"
)

// Patience is how long a change of ports waits for the agent. A child that takes longer catches up later.
const Patience = time.Second

// localhostChange is one wanted state of the job's localhost.
type localhostChange struct {
	ports    []uint16
	deadline time.Time        // of the wait for applied
	applied  chan struct{}    // closed when the agent has answered
	refused  map[uint16]error // complete after applied
}

func (c *localhostChange) isPending() bool {
	select {
	case <-c.applied:
		return false
	default:
		return !c.deadline.IsZero()
	}
}

// SetLocalhost makes these ports of the job's localhost lead to the child's gateway, and no others. It fails only
// if the agent refuses a new port within Patience. It does not wait again for an agent that is late already.
func (h *Host) SetLocalhost(ports []uint16) error {
	h.mu.Lock()
	before := h.localhost
	if slices.Equal(ports, before.ports) {
		h.mu.Unlock()
		return nil
	}
	change := &localhostChange{
		ports:   ports,
		applied: make(chan struct{}),
		refused: map[uint16]error{},
	}
	if before.isPending() {
		change.deadline = before.deadline
	} else if h.agent != nil {
		change.deadline = time.Now().Add(Patience)
	}
	h.localhost = change
	h.mu.Unlock()
	h.localhostChanged.Send()

	select {
	case <-change.applied:
	case <-time.After(time.Until(change.deadline)):
		return nil
	}
	for _, port := range ports {
		if err := change.refused[port]; err != nil && !slices.Contains(before.ports, port) {
			return err
		}
	}
	return nil
}

func (h *Host) wantedLocalhost() *localhostChange {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.localhost
}

// syncLocalhost sends the agent the latest change after sent, until ctx ends.
func (h *Host) syncLocalhost(ctx context.Context, agent *Peer, sent *localhostChange) {
	open := sent.ports
	for wakeup.Wait(ctx, h.localhostChanged) {
		change := h.wantedLocalhost()
		if change == sent {
			continue
		}
		sent = change
		open = change.apply(ctx, agent, open)
		close(change.applied)
	}
}

// apply returns the ports that the agent has open afterwards. An agent opens all new ports of a request or none. So
// after a refusal apply sends them one by one, and a port that the job itself uses does not keep the others closed.
func (c *localhostChange) apply(ctx context.Context, agent *Peer, before []uint16) (open []uint16) {
	refusal := func(ports []uint16) error {
		_, err := agent.Call(ctx, Request{Kind: Localhost, Ports: ports})
		if _, refused := errors.AsType[*RefusedError](err); refused {
			return err
		}
		return nil // after any other error the agent has gone
	}
	if refusal(c.ports) == nil {
		return c.ports
	}
	open = slices.DeleteFunc(slices.Clone(before), func(port uint16) bool { return !slices.Contains(c.ports, port) })
	for _, port := range c.ports {
		if slices.Contains(open, port) {
			continue
		}
		more := append(slices.Clone(open), port)
		c.refused[port] = refusal(more)
		if c.refused[port] == nil {
			open = more
		}
	}
	return open
}
