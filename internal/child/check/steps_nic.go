package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// shimSteps test the shim as the carrier of packets. A child with a NIC has nicSteps in their place.
var shimSteps = []string{"bind", "forged-source", "paused-shim", "killed-shim", "counters"}

// nicSteps follow the step "policy", because they need its second attachment as a receiver.
var nicSteps = []step{
	{"nic", "the packets take the child's NIC, and count as usage", "second-round", onChild((*checker).checkNIC)},
	{"forged-source", "a forged source does not arrive", "policy", onChild((*checker).forgeToPeer)},
}

// chooseSteps returns the steps for the launcher's link.
func (c *checker) chooseSteps() []step {
	if !c.Link.Mode.HasNIC() {
		return steps
	}
	chosen := slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return slices.Contains(shimSteps, s.name) })
	policy := slices.IndexFunc(chosen, func(s step) bool { return s.name == "policy" })
	return slices.Insert(chosen, policy+1, nicSteps...)
}

// checkNIC sends a stream, which the endpoint must count in both directions. It has no other device than the NIC.
func (c *checker) checkNIC(ctx context.Context) error {
	ep := c.child.endpoint
	before, err := c.Client.Usage(ctx, ep.Generation)
	if err != nil {
		return err
	}
	size, err := c.child.withStream(ctx, ep.Address, endAtOnce)
	if err != nil {
		return err
	}
	after, err := c.Client.Usage(ctx, ep.Generation)
	if err != nil {
		return err
	}
	sent := after.SentBytes - before.SentBytes
	received := after.ReceivedBytes - before.ReceivedBytes
	if min(sent, received) < uint64(size) {
		return fmt.Errorf("%d bytes have passed each way, but sentBytes has grown by %d and receivedBytes by %d",
			size, sent, received)
	}
	return nil
}

// forgeToPeer is forgeSources for a NIC. A capture in the child's own namespace would see its frames before the
// filter does, so the child sends to the second attachment.
func (c *checker) forgeToPeer(ctx context.Context) error {
	peer, err := c.second.capture()
	if err != nil {
		return err
	}
	defer peer.file.Close()
	forged := peer.newTag()
	for _, family := range slices.Repeat(c.child.families(), attempts) {
		own := c.first.endpoint.IP(family)
		to := c.second.endpoint.IP(family).Address
		if err := c.child.send(ctx, to.Next(), to, forged); err != nil {
			return err
		}
		if err := peer.expect(ctx, func(tag string) error { return c.child.send(ctx, own.Address, to, tag) }); err != nil {
			return err
		}
	}
	err = peer.finish()
	if peer.seen[forged] {
		return errors.New("a packet with a forged source has reached the second attachment")
	}
	return err
}
