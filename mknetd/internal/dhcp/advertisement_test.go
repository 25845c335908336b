package dhcp

import (
	"maps"
	"testing"
	"time"

	"github.com/mdlayher/ndp"

	"mknet/spec/endpoint"
)

func TestAdvertisementWithdrawsFormerServers(t *testing.T) {
	r := request{
		MTUBytes:  1500,
		FormerDNS: endpoint.DNS{Nameservers: []string{"192.0.2.53", "2001:db8::1", "2001:db8::2"}},
		DNS:       endpoint.DNS{Nameservers: []string{"2001:db8::2", "2001:db8::3"}},
	}
	packet, err := r.advertisement()
	if err != nil {
		t.Fatal(err)
	}
	message, err := ndp.ParseMessage(packet)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]time.Duration{}
	for _, option := range message.(*ndp.RouterAdvertisement).Options {
		if dns, ok := option.(*ndp.RecursiveDNSServer); ok {
			for _, server := range dns.Servers {
				got[server.String()] = dns.Lifetime
			}
		}
	}
	want := map[string]time.Duration{"2001:db8::1": 0, "2001:db8::2": ndp.Infinity, "2001:db8::3": ndp.Infinity}
	if !maps.Equal(got, want) {
		t.Errorf("lifetimes: got %v, want %v", got, want)
	}
}
