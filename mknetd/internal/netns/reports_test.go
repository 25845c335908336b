package netns_test

import (
	"testing"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
	"mknet/tests/netlab"
)

func TestKeepOnlyDropsOtherReports(t *testing.T) {
	netlab.Clean(t)
	socket, err := nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	_ = socket.SetReceiveTimeout(&nl.SocketTimeoutTv)
	if err := netns.KeepOnly(socket, unix.RTM_DELLINK, unix.RTM_NEWADDR); err != nil {
		t.Fatal(err)
	}
	netlab.Run(t, "sh", "-ec", "ip link add v0 type veth peer name v1; ip addr add 192.0.2.1/32 dev v0; ip link del v0")
	for _, want := range []uint16{unix.RTM_NEWADDR, unix.RTM_DELLINK} {
		if messages, _, err := socket.Receive(); err != nil || messages[0].Header.Type != want {
			t.Fatalf("got %v, %v; want type %d", messages, err, want)
		}
	}
}
