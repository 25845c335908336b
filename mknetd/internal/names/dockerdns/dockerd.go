package dockerdns

import (
	"context"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/fdpass"
	"mknet/mknetd/internal/kernel/foreign"
	"mknet/mknetd/internal/kernel/nft"
)

// askDockerd runs in mknetd. It gets SERVFAIL for all names but those of siblings, and nil if dockerd might pass a
// confined container's query on. A network can come at any time, so it checks that for each query.
func (r *Relay) askDockerd(ctx context.Context, network string, query []byte) []byte {
	if foreign.DockerdWouldLeak(r.ns) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: ownSource.AsSlice()}}
	if network == "udp" {
		dialer.LocalAddr = &net.UDPAddr{IP: ownSource.AsSlice()}
	}
	dialer.Control = fdpass.Prepare(func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(r.secretMark))
	})
	var conn net.Conn
	err := r.ns.Do(func() (err error) {
		conn, err = dialer.DialContext(ctx, network, netip.AddrPortFrom(dockerd, dnsPort).String())
		return err
	})
	if err != nil {
		return nil
	}
	return exchange(ctx, conn, query)
}

// onlyFromMknetd closes dockerd's port to the container, also while mknetd is down. CAP_NET_RAW can set and read
// marks, so the mark is a secret, and goes before a packet socket sees it.
func onlyFromMknetd(secretMark uint32) [][]nft.Expression {
	return [][]nft.Expression{
		append(nft.Mark(secretMark), append(nft.SetMark(0), nft.Accept)...),
		append(nft.Header(unix.NFT_PAYLOAD_NETWORK_HEADER, nft.Destination, dockerd.AsSlice()), nft.Drop),
	}
}
