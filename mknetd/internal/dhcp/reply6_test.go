package dhcp

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"mknet/spec/endpoint"
)

func TestRequests6(t *testing.T) {
	r := request{IPv6: true, Guest: endpoint.Guest{Address6: netip.MustParsePrefix("fd00:30::2/128")}, DNS: endpoint.DNS{Nameservers: []string{"10.0.0.1", "fd00::53"}}}
	for i := range 30 {
		r.DNS.Search = append(r.DNS.Search, fmt.Sprintf("%s%d.test", strings.Repeat("x", 50), i))
	}
	has := func(addr string) dhcpv6.Modifier {
		return dhcpv6.WithIANA(dhcpv6.OptIAAddress{IPv6Addr: net.ParseIP(addr)})
	}
	duid := &dhcpv6.DUIDLL{HWType: iana.HWTypeEthernet, LinkLayerAddr: net.HardwareAddr{6, 0, 0, 0, 0, 2}}
	for name, c := range map[string]struct {
		kind dhcpv6.MessageType
		with dhcpv6.Modifier
		want string
	}{
		"solicit":            {dhcpv6.MessageTypeSolicit, dhcpv6.WithIANA(), "ADVERTISE fd00:30::2=4294967295"},
		"rapid commit":       {dhcpv6.MessageTypeSolicit, dhcpv6.WithRapidCommit, "REPLY"},
		"reboot":             {dhcpv6.MessageTypeConfirm, has("fd00:30::2"), "REPLY Success"},
		"old lease":          {dhcpv6.MessageTypeConfirm, has("fd00:30::6"), "REPLY NotOnLink"},
		"its rebind":         {dhcpv6.MessageTypeRebind, has("fd00:30::6"), "REPLY fd00:30::2=4294967295 fd00:30::6=0"},
		"another server":     {dhcpv6.MessageTypeRequest, dhcpv6.WithServerID(duid), ""},
		"a server's message": {dhcpv6.MessageTypeReply, has("fd00:30::2"), ""},
	} {
		in, err := dhcpv6.NewMessage(dhcpv6.WithClientID(duid), c.with)
		if err != nil {
			t.Fatal(err)
		}
		in.MessageType = c.kind
		r.Message = in.ToBytes()
		message, got := r.reply().Message, ""
		if out, err := dhcpv6.MessageFromBytes(message); err == nil {
			got = out.Type().String()
			if status := out.Options.Status(); status != nil {
				got += " " + status.StatusCode.String()
			}
			for _, ia := range out.Options.IANA() {
				for _, a := range ia.Options.Addresses() {
					got += fmt.Sprintf(" %s=%.0f", a.IPv6Addr, a.ValidLifetime.Seconds())
				}
			}
			if len(message) > 1232 || fmt.Sprint(out.Options.DNS()) != "[fd00::53]" || out.Options.DomainSearchList().Labels[0] != r.DNS.Search[0] {
				t.Errorf("%s: %d bytes: %s", name, len(message), out.Summary())
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
