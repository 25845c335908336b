package allowlist

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/edges"
)

func TestEntriesThatOpenNothing(t *testing.T) {
	for entry := range strings.FieldsSeq(`localhost:53/udp localhost:80/tcp,53/udp app.localhost:3000 127.0.0.1 127.0.0.2:80
		127.0.0.0/8:* ::1 [::]:80 [::ffff:127.0.0.2]:80 0.0.0.0 224.0.0.251:5353/udp 255.255.255.255:67/udp ff02::1/icmp [fe80::1]:22`) {
		wantRefusal(t, Options{Host: true}, "opens nothing", "a.test", entry)
	}
	wantRefusal(t, Options{}, "allow=localhost:80", "localhost:80")
	wantRefusal(t, Options{Host: true, Running: true}, "opens nothing", "localhost")
	const want = "0.0.0.0/0 tcp 443, ::/0 tcp 443, notlocalhost.test tls 443!"
	if got := describe(mustParse(t, Options{Host: true}, "localhost 0.0.0.0/0 ::/0 notlocalhost.test")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOtherSites(t *testing.T) {
	for text, want := range map[string]string{
		"a.test *.b.test http://a.test a.test:22,5432/tcp a.test:8443/tls a.test:53/udp a.test/icmp 192.0.2.1:80 localhost:80": "",

		"a.test:80/tcp":                        "a.test:80/tcp also opens other sites",
		"a.test:*":                             "a.test:1-79 also",
		"a.test:9000-9099":                     "a.test:9000-9099 also",
		"a.test/tcp":                           "a.test:443/tcp also",
		"a.test/udp":                           "a.test:443/udp also",
		"a.test:80/tcp b.test/tcp c.test:8080": "a.test:80/tcp and 2 more",
		"a.test:80,*":                          "every site",
	} {
		got := mustParse(t, Options{Host: true}, text).OtherSites
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestWildcardsAndTheHostsFile(t *testing.T) {
	spec := policy.SecurityGroupSpec{}.Allowing(mustParse(t, Options{}, "*.a.test:80,443 *:22").Rules...)
	rules, warnings := WithHosts(spec.Egress, NewHosts("0.0.0.0 ads.a.test ads.b.test\n192.0.2.1 www.a.test www.b.test\n10.0.0.1 db.a.test"), nil)
	spec.Egress = rules
	if want := []string{"*.a.test also opens ads.a.test, although /etc/hosts blocks it"}; !slices.Equal(warnings, want) {
		t.Errorf("got %q, want %q", warnings, want)
	}
	if to := spec.Egress[0].To; len(to) != 2 || to[1].Domain != "www.a.test" || to[1].Address.String() != "192.0.2.1" {
		t.Errorf("got %v, want the wildcard and the address of www.a.test", to)
	}
}

// The ranges are those of RFC 1122 section 3.2.1.3, RFC 5771 and RFC 4291 section 2.4.
func TestEdgesOfRangesThatOpenNothing(t *testing.T) {
	refusedFor := func(cause string) func(netip.Addr) bool {
		return func(a netip.Addr) bool {
			_, err := Parse(Options{}, "["+a.String()+"]:9/udp")
			return strings.Contains(fmt.Sprint(err), cause)
		}
	}
	edges.Check(t, refusedFor("a localhost of its own"), "0.0.0.0-0.255.255.255", "127.0.0.0-127.255.255.255", "::-::1")
	edges.Check(t, refusedFor("forwards no"),
		"224.0.0.0-239.255.255.255", "255.255.255.255", "fe80::-febf:x", "ff00::-ffff:x")
	mustParse(t, Options{}, "0.0.0.0/7, 224.0.0.0/3, fe80::/9, ::/126")
}

func TestPortsThatOpenOtherSites(t *testing.T) {
	warns := func(ports string) bool { return mustParse(t, Options{}, "a.test:"+ports).OtherSites != "" }
	wantEach(t, "warns", warns, "80/tcp 443/tcp 8080 8443 1-2 1-443/udp 443-444/udp",
		"79 80 81 442 444 8079 8081 8442 8444 1-442/udp 444-9000/udp 1-9000/tls")
}
