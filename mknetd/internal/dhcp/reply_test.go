package dhcp

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"mknet/spec/endpoint"
)

func TestRequests(t *testing.T) {
	guest := endpoint.Guest{Address: netip.MustParsePrefix("172.30.0.2/30"), Gateway: netip.MustParseAddr("172.30.0.1")}
	own, other := net.IPv4(172, 30, 0, 2), net.IPv4(172, 30, 0, 6)
	for name, c := range map[string]struct {
		with    dhcpv4.Modifier
		want    dhcpv4.MessageType
		unicast bool
	}{
		"reboot":         {dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(own)), dhcpv4.MessageTypeAck, false},
		"renewal":        {dhcpv4.WithClientIP(own), dhcpv4.MessageTypeAck, true},
		"old lease":      {dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(other)), dhcpv4.MessageTypeNak, false},
		"another server": {dhcpv4.WithOption(dhcpv4.OptServerIdentifier(other)), dhcpv4.MessageTypeNone, false},
		"release":        {dhcpv4.WithMessageType(dhcpv4.MessageTypeRelease), dhcpv4.MessageTypeNone, false},
	} {
		in, err := dhcpv4.New(dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest), c.with)
		if err != nil {
			t.Fatal(err)
		}
		r, got := request{Message: in.ToBytes(), Guest: guest, MTUBytes: 1400}.reply(), dhcpv4.MessageTypeNone
		if out, err := dhcpv4.FromBytes(r.Message); err == nil {
			got = out.MessageType()
		}
		if got != c.want || r.Unicast != c.unicast {
			t.Errorf("%s: got %s, unicast %t; want %s, %t", name, got, r.Unicast, c.want, c.unicast)
		}
	}
}

func TestLongSearchListKeepsItsFirstNames(t *testing.T) {
	r := request{Guest: endpoint.Guest{Address: netip.MustParsePrefix("172.30.0.2/30"), Gateway: netip.MustParseAddr("172.30.0.1")}, MTUBytes: 1400}
	for i := range 9 {
		r.DNS.Search = append(r.DNS.Search, fmt.Sprintf("%s%d.test", strings.Repeat("x", 50), i))
	}
	for accepted, want := range map[uint16]int{576: 4, 1500: 9} {
		in, err := dhcpv4.New(dhcpv4.WithMessageType(dhcpv4.MessageTypeDiscover), dhcpv4.WithOption(dhcpv4.OptMaxMessageSize(accepted)))
		if err != nil {
			t.Fatal(err)
		}
		r.Message = in.ToBytes()
		message := r.reply().Message
		out, err := dhcpv4.FromBytes(message)
		if err != nil || len(message)+28 > int(accepted) {
			t.Fatalf("the client accepts %d bytes: got %d, %v", accepted, len(message)+28, err)
		}
		if got := out.DomainSearch(); got == nil || !slices.Equal(got.Labels, r.DNS.Search[:want]) {
			t.Errorf("the client accepts %d bytes: got %v, want the first %d names", accepted, got, want)
		}
	}
}
