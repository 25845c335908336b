package check

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
)

const (
	smallBytes = 100
	roundTrips = 51
	// floodPackets is twice as much as the window and the queues of the TUN and the shim hold.
	floodPackets = 22_000
)

// exchange sends a little UDP and TCP to the child and back, in each family.
func (b *boot) exchange(ctx context.Context) error {
	for _, family := range b.families() {
		if err := b.echoPacket(ctx, family, smallBytes); err != nil {
			return err
		}
		if _, err := b.withStream(ctx, b.endpoint.IP(family).Address, endAtOnce); err != nil {
			return err
		}
	}
	return nil
}

// endAtOnce makes withStream carry only its first blocks.
func endAtOnce(context.Context, *stream) error { return nil }

// firstTraffic tries the first child's network, and measures its round trip.
func (c *checker) firstTraffic(ctx context.Context) error {
	if c.child.endpoint.DualStack() && !c.child.hello.HasIPv6 {
		c.note("the child's kernel has no IPv6, so the steps use only IPv4")
	}
	if err := c.child.exchange(ctx); err != nil {
		return err
	}
	conn, err := c.child.dialUDP(ctx, c.child.endpoint.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	var times []time.Duration
	for range roundTrips {
		began := time.Now()
		if err := echo(ctx, conn, smallBytes); err != nil {
			return err
		}
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	if prompt, _ := slices.BinarySearch(times, resendTime); prompt < roundTrips {
		c.note(fmt.Sprintf("%d of %d packets on the idle link were lost, or took over %s",
			roundTrips-prompt, roundTrips, resendTime))
	}
	c.result.RoundTripMilliseconds = float64(times[roundTrips/2].Microseconds()) / 1000
	return nil
}

func (c *checker) trySizes(ctx context.Context) error {
	mtu := c.child.endpoint.MTUBytes
	if c.child.hello.MTUBytes != mtu {
		return fmt.Errorf("the child's link has the MTU %d, and its endpoint %d", c.child.hello.MTUBytes, mtu)
	}
	for _, family := range c.child.families() {
		for _, size := range []int{mtu - 1, mtu, mtu + 1, 2 * mtu, 20*mtu + 1} {
			if err := c.child.echoPacket(ctx, family, min(size, math.MaxUint16)); err != nil {
				return fmt.Errorf("the MTU is %d: %w", mtu, err)
			}
		}
	}
	return nil
}

// echoPacket sends an IP packet of this size to the child and back. It may be fragmented only above the MTU.
func (b *boot) echoPacket(ctx context.Context, family endpoint.Family, size int) error {
	conn, err := b.dialUDP(ctx, b.endpoint.IP(family).Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if size <= b.endpoint.MTUBytes {
		if err := forbidFragments(conn.(*net.UDPConn), family); err != nil {
			return err
		}
	}
	headerBytes := 20 + 8 // of IP and UDP
	if family == endpoint.IPv6 {
		headerBytes = 40 + 8
	}
	if err := echo(ctx, conn, size-headerBytes); err != nil {
		return fmt.Errorf("a UDP packet of %d bytes: %w", size, err)
	}
	return nil
}

func forbidFragments(conn *net.UDPConn, family endpoint.Family) error {
	return fdpass.Control(conn, func(fd int) error {
		if family == endpoint.IPv6 {
			return unix.SetsockoptInt(fd, unix.SOL_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_DO)
		}
		return unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)
	})
}

func (c *checker) transferLong(ctx context.Context) error {
	return c.withChild(ctx, c.TransferTime, func(ctx context.Context) error {
		began := time.Now()
		var transfer *stream
		err := c.withSameShim(ctx, func(ctx context.Context, s *stream, _ endpoint.Process) error {
			transfer = s
			wakeup.Sleep(ctx, c.TransferTime)
			return context.Cause(ctx)
		})
		if err == nil {
			c.result.MegabitsPerSecond = float64(transfer.received.Load()) * 8 / 1e6 / time.Since(began).Seconds()
		}
		return err
	})
}

// applyPressure stops the reader of a stream until its sender blocks, and then sends UDP faster than the link can
// carry it. Other flows must go on, and so must the stream afterwards.
func (c *checker) applyPressure(ctx context.Context) error {
	return c.withSameShim(ctx, func(ctx context.Context, s *stream, _ endpoint.Process) error {
		s.stalled.Lock()
		defer s.stalled.Unlock()
		if err := s.awaitBlocked(ctx); err != nil {
			return fmt.Errorf("the sender does not block: %w", err)
		}
		if err := c.child.flood(ctx); err != nil {
			return fmt.Errorf("flood the link: %w", err)
		}
		return c.child.echoPacket(ctx, endpoint.IPv4, smallBytes)
	})
}

func (b *boot) flood(ctx context.Context) error {
	conn, err := b.dialUDP(ctx, b.endpoint.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer interruptWith(ctx, conn)()
	payload := make([]byte, 500) // it fits into any MTU
	for range floodPackets {
		if _, err := conn.Write(payload); err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
	}
	return nil
}
