package allowlist

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/tests/lab/edges"
)

func TestWhatADenialCloses(t *testing.T) {
	for _, c := range []struct{ denial, yes, no string }{
		{"!a.test", "a.test:1 a.test:65535/udp a.test/icmp a.test:53/udp", "x.a.test a.tesu 192.0.2.1"},
		{"!https://a.test", "a.test:80", "b.test"},
		{"!a.test/tcp", "a.test a.test/tcp", "a.test:442 a.test:444 a.test/udp"},
		{"!a.test:8443/tls", "a.test:8443", "a.test"},
		{"!a.test:50-60/udp", "a.test:50/udp a.test:60/udp", "a.test:49/udp a.test:61/udp a.test:50 a.test:53/udp"},
		{"!a.test/icmp", "a.test/icmp", "a.test"},
		{"!.a.test", "a.test x.y.a.test", "xa.test"},
		{"!192.0.2.0/24", "192.0.2.0:1 192.0.2.255/icmp", "192.0.1.255 192.0.3.0 192.0.2.0/23"},
		{"!192.0.2.1:443", "192.0.2.1", "192.0.2.1:80"},
		{"!192.0.2.1/udp", "192.0.2.1/udp", "192.0.2.1"},
		{"!0.0.0.0/0", "192.0.2.1", "a.test 2001:db8::1 every"},
		{"!2001:db8::2/127", "2001:db8::2 2001:db8::3", "2001:db8::1 2001:db8::4"},
	} {
		isDenied := func(word string) bool { return setOf(t, "!other.test "+c.denial).Denials.Has(needOf(t, word)) }
		wantEach(t, c.denial, isDenied, c.yes, c.no)
	}
	denials := setOf(t, "!a.test:10-20").Denials
	isCovered := func(word string) bool { return denials.Covering(grantOf(t, word)) == "!a.test:10-20" }
	wantEach(t, "is covered", isCovered, "a.test:10-20", "a.test:9-20 a.test:10-21 a.test/all")
}

func TestDenialsOfTheHost(t *testing.T) {
	wantEach(t, "closes port 80", func(word string) bool { return setOf(t, word).Denials.HasHostPort(80) },
		"!localhost !.localhost !localhost:80 !127.0.0.1 !127.0.0.0/8 ![::1]:80",
		"!localhost:79,81,443 !localhost:80/udp !127.0.0.0 !127.0.0.2 !::2 !*.localhost")
	wantEach(t, "names the host", func(word string) bool { return setOf(t, word).Denials.NameHost() },
		"!localhost:1 !127.0.0.1 !::1", "!127.0.0.0/31 !::/127 !a.test")
	denials := mustParse(t, Options{Deny: true}, "localhost, ::1, a.test, 192.0.2.1:80").Denials
	wantText(t, "rules", spelled(Set{Rules: denials.Rules()}), "192.0.2.1:80 a.test/all/private")
	wantText(t, "entries", denials.Entries(), "[192.0.2.1:80 [::1] a.test localhost]")
}

func TestDenialsAroundAnAddress(t *testing.T) {
	for _, c := range []struct{ denial, address, rest string }{
		{"!192.0.2.0/23", "192.0.2.77", "192.0.2.0-192.0.2.76 192.0.2.78-192.0.3.255"},
		{"!192.0.2.0/23", "192.0.3.255", "192.0.2.0-192.0.3.254"},
		{"!192.0.2.0/23", "192.0.4.0", "192.0.2.0-192.0.3.255"},
		{"!2001:db8::/32", "2001:db8::1", "2001:db8:: 2001:db8::2-2001:db8:x"},
	} {
		rest := setOf(t, "!a.test "+c.denial).Denials.Around(netip.MustParseAddr(c.address))
		edges.Check(t, func(a netip.Addr) bool { return rest.Has(needOf(t, a.String())) }, strings.Fields(c.rest)...)
	}
}

func TestDenialsAtTheAddressesOfTheirNames(t *testing.T) {
	got := setOf(t, "!0.0.0.0/0 !*.a.test:25").Denials.At(map[string][]netip.Addr{
		"x.a.test": {netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")},
		"a.test":   {netip.MustParseAddr("192.0.2.2")},
	})
	wantText(t, "denials", got, "[192.0.2.1:25 [2001:db8::1]:25]")
}
