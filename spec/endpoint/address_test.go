package endpoint_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/edges"
)

var (
	addressOf = netip.MustParseAddr
	prefixOf  = netip.MustParsePrefix
)

func wantPrinted(t *testing.T, want string, got ...any) {
	t.Helper()
	if text := strings.TrimSpace(fmt.Sprintln(got...)); text != want {
		t.Errorf("got %s, want %s", text, want)
	}
}

// wantCause wants an error with this text, or none for an empty one.
func wantCause(t *testing.T, what any, err error, cause string) {
	t.Helper()
	if (err == nil) != (cause == "") || !strings.Contains(fmt.Sprint(err), cause) {
		t.Errorf("%v: got %v, want %q", what, err, cause)
	}
}

func TestLimitsOfChildPools(t *testing.T) {
	for _, c := range []struct{ child, transit, cause string }{
		{"10.0.0.0/12", "10.16.0.0/12", ""},
		{"10.0.0.0/30", "10.0.0.8/29", ""},
		{"10.0.0.0/11", "100.64.0.0/10", "/12 to /30"},
		{"10.0.0.0/31", "100.64.0.0/10", "/12 to /30"},
		{"172.32.0.0/16", "100.64.0.0/10", "must be private"},
		{"10.0.0.0/16", "10.1.0.0/17", "fewer slots"},
		{"10.1.0.0/16", "10.0.0.0/15", "overlap"},
		{"10.0.0.1/16", "10.1.0.0/16", "did you mean 10.0.0.0/16"},
		{"10.0.0.0/16", "fd00::/16", "must be an IPv4 prefix"},
	} {
		wantCause(t, c, endpoint.Pools{Child: prefixOf(c.child), Transit: prefixOf(c.transit)}.Validate(), c.cause)
	}
}

func TestSlotsOfTheDefaultPools(t *testing.T) {
	p := endpoint.DefaultPools
	edges.Check(t, p.Child.Contains, "172.30.0.0-172.30.255.255")
	edges.Check(t, p.Transit.Contains, "198.19.0.0-198.19.255.255")
	wantPrinted(t, "{172.30.0.0/30 172.30.0.1 172.30.0.2 198.19.0.1 198.19.0.2}", p.At(0))
	wantPrinted(t, "{172.30.255.252/30 172.30.255.253 172.30.255.254 198.19.255.253 198.19.255.254}", p.At(16383))
	wantPrinted(t, "[10.0.0.4 10.0.0.5 10.0.0.6 10.0.0.7]", endpoint.SlotAddresses(addressOf("10.0.0.7")))
	for _, c := range []struct{ address, slot, cause string }{
		{"172.30.0.2", "0", ""},
		{"172.30.255.254", "16383", ""},
		{"172.30.9.5", "0", "the nearest is 172.30.9.6"},
		{"172.30.9.7", "0", "the nearest is 172.30.9.6"},
		{"172.31.0.2", "0", "not in the child pool"},
		{"::ffff:172.30.0.2", "0", "not in the child pool"},
	} {
		slot, err := p.SlotOf(addressOf(c.address))
		wantCause(t, c, err, c.cause)
		wantPrinted(t, c.slot, slot)
	}
	defer func() { wantPrinted(t, "slot 16384: pool 172.30.0.0/16 has 16384", recover()) }()
	p.At(16384)
}

func TestLimitsOfPodPools(t *testing.T) {
	for prefix, cause := range map[string]string{
		"10.0.0.0/14": "", "10.0.0.0/30": "", "10.0.0.0/13": "/14 to /30", "10.0.0.0/31": "/14 to /30",
		"0.0.0.0/24": "cannot have", "127.0.0.0/24": "cannot have", "169.254.0.0/24": "cannot have",
		"224.0.0.0/24": "cannot have", "10.0.0.1/24": "host bits", "fd00::/24": "into prefix6",
	} {
		pool := endpoint.Pool{Name: "blue", Prefix: prefixOf(prefix), Gateway: addressOf("192.0.2.1")}
		wantCause(t, prefix, pool.Validate(), cause)
	}
	isRefused := func(a netip.Addr) bool { return endpoint.ValidateGateway(prefixOf("10.0.0.4/30"), a) != nil }
	edges.Check(t, isRefused, "10.0.0.4", "10.0.0.7",
		"0.0.0.0", "127.0.0.0-127.255.255.255", "224.0.0.0-239.255.255.255", "255.255.255.255", "::-ffff:x")
}

func TestPodsGetEachAddressBesideTheGateway(t *testing.T) {
	for gateway, want := range map[string]string{
		"10.0.0.1": "[2 3 4 5 6] fd00::1", "10.0.0.3": "[1 2 4 5 6] fd00::3",
		"10.0.0.6": "[1 2 3 4 5] fd00::6", "10.0.0.8": "[1 2 3 4 5 6] fd00::7",
	} {
		p := endpoint.Pool{Prefix: prefixOf("10.0.0.0/29"), Prefix6: prefixOf("fd00::/64"), Gateway: addressOf(gateway)}
		got := make([]byte, p.Slots())
		for last := range byte(9) {
			a := netip.AddrFrom4([4]byte{10, 0, 0, last})
			if slot, err := p.SlotOf(a); err == nil {
				got[slot] = last
				wantPrinted(t, a.String(), p.At(slot))
			}
		}
		wantPrinted(t, want, got, p.Gateway6())
	}
}
