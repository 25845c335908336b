package link

import (
	"net"
	"net/netip"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// A kernel thread completes a new IPv6 address. It mostly beats the first packet, so the test needs many rounds.
func TestIPv6AddressTakesTheFirstPacket(t *testing.T) {
	suite.Slow(t)
	netlab.Clean(t)
	ns := netlab.New(t)
	d := device(t, ns, "mkn0")
	cfg := testConfig()
	cfg.Address6 = netip.MustParsePrefix("fd00:30::2/128")
	cfg.Gateway6 = netip.MustParseAddr("fe80::1")
	configure(t, ns, d, cfg)
	var socket *net.UDPConn
	var err error
	ns.Do(t, func() { socket, err = net.ListenUDP("udp6", &net.UDPAddr{Port: 7}) })
	netlab.Must(t, err)
	defer socket.Close()

	for range 2000 {
		address := cfg.Address6.Addr().Next()
		cfg.Address6 = netip.PrefixFrom(address, address.BitLen())
		ns.Do(t, func() {
			_, err = d.Configure6(cfg)
			if err == nil {
				_, err = socket.WriteToUDPAddrPort([]byte("first"), netip.AddrPortFrom(address, 7))
			}
		})
		netlab.Must(t, err)
		if _, err := netlab.Arrived(t, socket); err != nil {
			t.Fatalf("the first packet to %s: %v", address, err)
		}
	}
}
