package host

import (
	"encoding/binary"
	"net"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/link/inetsum"
	"mknet/mknetd/internal/kernel/conntrack"
)

// provokeReset ends the idle client of a port that is closed now. A RST would need the connection's sequence number,
// which conntrack does not tell. So this sends an ACK outside the window. The client must reply (RFC 9293, section
// 3.10.7.4), and the host's stack resets that reply.
func provokeReset(flow conntrack.Tuple) error {
	const headerBytes, ack = 20, 0x10
	from, to := flow.To.Addr().AsSlice(), flow.From.Addr().AsSlice()
	segment := make([]byte, headerBytes)
	binary.BigEndian.PutUint16(segment, flow.ToPort)
	binary.BigEndian.PutUint16(segment[2:], flow.FromPort)
	segment[12] = headerBytes / 4 << 4
	segment[13] = ack
	pseudoHeader := slices.Concat(from, to, []byte{0, unix.IPPROTO_TCP, 0, headerBytes})
	binary.BigEndian.PutUint16(segment[16:], ^inetsum.Add(inetsum.Add(0, pseudoHeader), segment))
	conn, err := net.DialIP("ip:6", &net.IPAddr{IP: from}, &net.IPAddr{IP: to})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write(segment)
	return err
}
