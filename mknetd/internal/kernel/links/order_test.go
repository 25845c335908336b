package links

import (
	"bytes"
	"net/netip"
	"slices"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// kernelReports subscribes to a group of rtnetlink, which reports changes in their order.
func kernelReports(t *testing.T, group uint) (next func() syscall.NetlinkMessage) {
	reports, err := nl.Subscribe(unix.NETLINK_ROUTE, group)
	netlab.Must(t, err)
	t.Cleanup(reports.Close)
	netlab.Must(t, reports.SetReceiveTimeout(&unix.Timeval{Sec: 60}))
	return func() syscall.NetlinkMessage {
		messages, _, err := reports.Receive()
		netlab.Must(t, err)
		return messages[0]
	}
}

// Between the two changes, a VPN would get the packets to the endpoints.
func TestPoolGetsItsNewRuleBeforeTheOldOneGoes(t *testing.T) {
	netlab.Clean(t)
	h := New()
	route := func(pool string) {
		netlab.Must(t, h.RoutePools([]Range{{Prefix: netip.MustParsePrefix(pool)}}, nil))
	}
	defer func() { netlab.Must(t, h.RoutePools(nil, nil)) }()
	route("10.66.0.0/24")
	next := kernelReports(t, unix.RTNLGRP_IPV4_RULE)
	route("10.66.0.0/16")
	got := []uint16{next().Header.Type, next().Header.Type}
	if want := []uint16{unix.RTM_NEWRULE, unix.RTM_DELRULE}; !slices.Equal(got, want) {
		t.Errorf("the kernel reports the types %v, want %v", got, want)
	}
}

// Without its name, a second try would not find the open device.
func TestBorrowedDeviceKeepsItsNameUntilItIsClosed(t *testing.T) {
	gen := endpoint.NewGeneration()
	netlab.Run(t, "ip", "link", "add", "borrowed", "up", "type", "veth", "peer", "name", "wire")
	defer netlab.Run(t, "ip", "link", "del", "borrowed")
	netlab.Run(t, "ip", "link", "property", "add", "dev", "borrowed", "altname", lentName(gen))
	next := kernelReports(t, unix.RTNLGRP_LINK)
	_, err := New().GiveBack(t.Context(), gen)
	netlab.Must(t, err)
	report := next().Data
	for !bytes.Contains(report, []byte("borrowed")) || nl.DeserializeIfInfomsg(report).Flags&unix.IFF_UP != 0 {
		report = next().Data
	}
	if !bytes.Contains(report, []byte(lentName(gen))) {
		t.Error("the device has lost its name before it went down")
	}
}
