package check

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/internal/child/probe"
	"mknet/spec/endpoint"
)

const (
	// The children's policy allows only the first of these UDP ports.
	allowedPort = 9
	deniedPort  = allowedPort + 1

	// attempts is how often the child sends a forbidden packet, so that one lost message does not pass for a guard.
	attempts = 3
)

// send lets the child send one datagram that its policy allows.
func (b *boot) send(ctx context.Context, from, to netip.Addr, tag string) error {
	return b.sendToPort(ctx, from, to, allowedPort, tag)
}

func (b *boot) sendToPort(ctx context.Context, from, to netip.Addr, port uint16, tag string) error {
	return b.ask(ctx, probe.Request{Send: &probe.Datagram{
		From: from,
		To:   netip.AddrPortFrom(to, port),
		Text: tag,
	}})
}

// forgeSources lets the child send to its gateway with foreign addresses. The control differs only in its source.
// All these addresses belong to the check, so a reply would reach no other party.
func (c *checker) forgeSources(ctx context.Context) error {
	gateway, err := c.first.capture()
	if err != nil {
		return err
	}
	defer gateway.file.Close()
	sources := map[string]netip.Addr{} // by tag
	for _, family := range slices.Repeat(c.child.families(), attempts) {
		own := c.first.endpoint.IP(family)
		for _, source := range []netip.Addr{c.second.endpoint.IP(family).Address, own.Gateway} {
			tag := gateway.newTag()
			sources[tag] = source
			if err := c.child.send(ctx, source, own.Gateway, tag); err != nil {
				return err
			}
		}
		err := gateway.expect(ctx, func(tag string) error { return c.child.send(ctx, own.Address, own.Gateway, tag) })
		if err != nil {
			return err
		}
	}
	err = gateway.finish()
	for tag, source := range sources {
		if gateway.seen[tag] {
			return fmt.Errorf("a packet with the forged source %s has reached the gateway", source)
		}
	}
	return err
}

// trySibling lets the child send to the second attachment. It has two controls: the child's packet must pass its own
// namespace, and the same packet from the host must reach the sibling.
func (c *checker) trySibling(ctx context.Context) error {
	sender, err := c.first.capture()
	if err != nil {
		return err
	}
	defer sender.file.Close()
	sibling, err := c.second.capture()
	if err != nil {
		return err
	}
	defer sibling.file.Close()
	forbidden := sibling.newTag()
	for _, family := range slices.Repeat(c.child.families(), attempts) {
		from := c.first.endpoint.IP(family).Address
		to := c.second.endpoint.IP(family).Address
		if err := sibling.expectFromHost(ctx, c.second.endpoint, to); err != nil {
			return err
		}
		err = sender.expect(ctx, func(tag string) error { return c.child.send(ctx, from, to, tag+forbidden) })
		if err != nil {
			return err
		}
	}
	err = sibling.finish()
	if sibling.seen[forbidden] {
		return errors.New("a packet of the child has reached the second attachment")
	}
	return err
}

// tryPolicy lets the child send to two ports of an attachment that it may reach. The allowed packet is the control. It
// passes the host's FORWARD chain, as one to the internet would.
func (c *checker) tryPolicy(ctx context.Context) error {
	peer, err := c.second.capture()
	if err != nil {
		return err
	}
	defer peer.file.Close()
	forbidden := peer.newTag()
	for _, family := range slices.Repeat(c.child.families(), attempts) {
		from := c.first.endpoint.IP(family).Address
		to := c.second.endpoint.IP(family).Address
		if err := peer.expectFromHost(ctx, c.second.endpoint, to); err != nil {
			return err
		}
		if err := c.child.sendToPort(ctx, from, to, deniedPort, forbidden); err != nil {
			return err
		}
		if err := peer.expect(ctx, func(tag string) error { return c.child.send(ctx, from, to, tag) }); err != nil {
			return fmt.Errorf("%w\n  -> the host's firewall may drop forwarded packets: run mknetd doctor", err)
		}
	}
	err = peer.finish()
	if peer.seen[forbidden] {
		return errors.New("a packet to a port that the policy denies has arrived")
	}
	return err
}

// expectFromHost checks that the host reaches an address of the captured endpoint. Call it before the child sends
// there: without a route to the endpoint, the child's packet would take the uplink.
func (c *capture) expectFromHost(ctx context.Context, ep endpoint.Endpoint, to netip.Addr) error {
	return c.expect(ctx, func(tag string) error {
		conn, err := dial(ctx, "udp", ep, netip.AddrPortFrom(to, allowedPort))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte(tag))
		return err
	})
}
