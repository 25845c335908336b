package members

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/loopback"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// hostConnections limits one container's connections to ports of the host, because each takes two
// of mknetd's descriptors. More connections wait.
const hostConnections = 512

// hostPorts are the entries localhost:PORT of one container.
type hostPorts struct {
	relay   *loopback.Relay
	numbers []uint16
	host    []netip.Addr // the addresses that lead to the relay too
}

// open lets these ports of the container's localhost lead to the host's. It resets only the connections
// of ports that close.
func (h *hostPorts) open(path string, numbers []uint16) (err error) {
	var host []netip.Addr
	if len(numbers) > 0 {
		host, _ = links.HostAddresses() // without them, localhost still works
		host = slices.DeleteFunc(host, func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
	}
	if slices.Equal(numbers, h.numbers) && slices.Equal(host, h.host) {
		return nil
	}
	if h.relay == nil {
		h.relay, err = loopback.StartLimited(loopback.Here, withLoopback(path), nil, hostConnections)
		if err != nil {
			return fmt.Errorf("allow localhost: %w", err)
		}
	}
	for _, number := range h.numbers {
		if !slices.Contains(numbers, number) {
			h.relay.Remove([]loopback.Port{{Host: number, Inside: number}})
		}
	}
	h.numbers = nil
	for _, number := range numbers { // one by one, because the container may use one of them itself
		if _, failed := h.relay.Add([]loopback.Port{{Host: number, Inside: number}}); failed != nil {
			err = fmt.Errorf("allow localhost: %w", failed)
			continue
		}
		h.numbers = append(h.numbers, number)
	}
	h.host = nil // so that the next call repeats a failed redirect
	if failed := withLoopback(path)(func() error { return redirect(host, h.numbers) }); failed != nil {
		return errors.Join(err, fmt.Errorf("allow localhost at host-gateway: %w", failed))
	}
	h.host = host
	return err
}

func (h *hostPorts) close(path string) {
	if h.relay != nil {
		h.relay.Close()
		_ = withLoopback(path)(func() error { return redirect(nil, nil) }) // the namespace may be gone
	}
}

// redirect leads the present namespace's connections for these ports of the host to its own localhost. So
// host-gateway works, whichever address of the host the engine has chosen for it.
func redirect(host []netip.Addr, ports []uint16) error {
	const beforeDNAT, portAt = -101, 2
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		addresses := slices.DeleteFunc(slices.Clone(host), func(a netip.Addr) bool { return endpoint.FamilyOf(a) != f })
		table := nft.Table{Family: f, Name: "mknet-host", Set: addresses}
		if len(addresses) == 0 {
			_, _ = table.Remove() // the kernel may lack IPv6
			continue
		}
		chain := nft.Chain{Name: "ports", Hook: nft.Output, Priority: beforeDNAT, NAT: true}
		for _, port := range ports {
			toPort := nft.Header(unix.NFT_PAYLOAD_TRANSPORT_HEADER, portAt, binary.BigEndian.AppendUint16(nil, port))
			rule := slices.Concat(nft.Protocol(unix.IPPROTO_TCP), toPort, nft.InSet(nft.DestinationIn(f)))
			chain.Rules = append(chain.Rules, append(rule, &expr.Redir{}))
		}
		table.Chains = []nft.Chain{chain}
		conn, err := table.Make()
		if err != nil {
			return err
		}
		go conn.Close() //nolint:errcheck // this can wait for the kernel, and the container need not
	}
	return nil
}

// withLoopback opens a namespace only while the relay makes a socket in it.
func withLoopback(path string) loopback.NamespaceFunc {
	return func(f func() error) error {
		ns, err := netns.Open(path)
		if err != nil {
			return err
		}
		defer ns.Close()
		if err := ns.LoopbackUp(); err != nil {
			return err
		}
		return ns.Do(f)
	}
}
