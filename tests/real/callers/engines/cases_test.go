//go:build callers

package engines

import (
	"fmt"
	"net/netip"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// The cases of this file hold for both engines.

const (
	curl      = " curl -sS -m 60 "
	webServer = " --stop-timeout 0 box httpd -f -h /www"
	// Exit codes of curl.
	unresolved, refused, wasReset = "(6)", "(7)", "(35)"
)

// wantUnresolved also looks at the DNS server. The answer has come, so a query would be there.
func (h *host) wantUnresolved(t *testing.T, container, name string) {
	t.Helper()
	h.fails(t, "$E exec "+container+curl+"https://"+name, unresolved)
	if h.asked(name) {
		t.Errorf("the query of %s for %s has left the host", container, name)
	}
}

func (h *host) wantNothingLeft(t *testing.T) {
	t.Helper()
	const left = `ip -o link | grep lxc || :; ip rule | grep unreachable || :; (iptables-save; ip6tables-save) | grep CNI-DN- || :; ls `
	state := h.Dir + "/state/containers"
	if out := h.sh(t, left+state+" | grep -Ev 'listed|override' || :"); out != "" || len(h.List(t)) > 0 {
		t.Errorf("%d endpoints are left, and:\n%s", len(h.List(t)), out)
	}
	h.await(t, "! ls "+state+" | grep .", "") // those two outlive the links, until the next sweep
}

func listConfines(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, "$E network create -d mknet -o allow=example.org jobs")
	h.fails(t, "$E run --rm --name first --network jobs box"+curl+"https://"+sites.Address(netlab.IPv4, "example.net"), refused)
	h.await(t, "mknetd flows first", ":443")
	h.sh(t, "$E run -d --name web --network jobs -p 8080:80"+webServer)
	h.sh(t, "$E exec web"+curl+"https://example.org", "site example.org")
	h.wantUnresolved(t, "web", "secret.example.net")
	h.fails(t, "$E exec web"+curl+"--connect-to ::example.org https://example.com", wasReset)
	h.await(t, "mknetd flows web", "secret.example.net")
	h.sh(t, "mknetd policy allow web example.net; $E exec web"+curl+"https://example.net", "site example.net")
	h.sh(t, "mknetd trace web example.org:443; mknetd endpoints", "8080:80/tcp")
	h.sh(t, "TERM=xterm script -qec 'mknetd top --pages 1 --interval 100ms' /dev/null", "web") // a pipe gets no names
	h.await(t, curl+"http://localhost:8080", "sibling")
	h.wantPublished(t, netlab.HostAddr)
	h.sh(t, "$E run --rm --network jobs box"+curl+"http://web", "sibling")
	h.sh(t, "$E rm -f web; $E network rm jobs")
	h.wantNothingLeft(t)
}

func hostAndPorts(t *testing.T, engine string) {
	h := newHost(t, engine)
	sites.Serve(t, nil, 8443, nil)
	sites.Serve(t, nil, 8444, nil)
	h.fails(t, "$E network create -d mknet -o alow=example.org typo", "want allow")
	h.fails(t, "$E network create -d mknet --subnet 172.30.0.0/24 clash", "child pool")
	h.sh(t, "$E network create -d mknet --subnet 172.25.0.0/24 -o allow=localhost:8443 jobs")
	h.sh(t, "$E run -d --name web --network jobs -p 127.0.0.1:8080:80 -p 5353:53/udp"+webServer)
	h.sh(t, "$E exec web"+curl+"https://localhost:8443", "site localhost")
	h.fails(t, "$E exec web"+curl+"https://localhost:8444", refused)
	h.wantUnresolved(t, "web", "example.org")

	// The siblings' subnet opens neither the gateway nor a machine that has one of its unused addresses.
	h.Internet.Run(t, "ip", "address", "add", "172.25.0.99/32", "dev", "lo")
	inside := h.namespaceOf(t, "web")
	for _, address := range []string{"172.25.0.1:8444", netlab.At(netlab.HostAddr, 8444), "172.25.0.99:443"} {
		netlab.MustNotConnect(t, inside, address)
	}
	inside.Remove(t)
	h.fails(t, "$E network create -d mknet --subnet "+netip.MustParsePrefix(netlab.HostAddr+"/24").Masked().String()+" lan", "host")

	h.Kill(t)
	h.Start(t)
	h.await(t, "$E exec web"+curl+"https://localhost:8443", "site localhost")
	for _, taken := range []string{"8080:80", "8444:80", "5353:53/udp"} {
		h.fails(t, "$E run --rm --network jobs -p "+taken+" box true", "address already in use")
	}
	h.sh(t, curl+"http://127.0.0.1:8080", "sibling")
	netlab.MustNotConnect(t, h.Internet, netlab.At(netlab.HostAddr, 8080))
	h.sh(t, "$E rm -f web; $E run --rm --network jobs -p 8080:80 box true; $E network rm jobs")
	h.wantNothingLeft(t)
}

// namespaceOf lets the test send packets as the container. Remove it before the container.
func (h *host) namespaceOf(t *testing.T, container string) *netlab.Namespace {
	ns := netlab.New(t)
	h.sh(t, fmt.Sprintf("ip netns delete %[1]s; ip netns attach %[1]s $($E inspect -f '{{.State.Pid}}' %s)", ns.Name, container))
	return ns
}

func severalNetworks(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs; $E network create -d mknet -o allow=example.net more
		$E network create -d mknet --internal back; $E network create -d mknet open`)
	h.sh(t, "$E run -d --name db --network back"+webServer+"; $E run -d --name app --network open -p 8080:80"+webServer)
	h.wantUnresolved(t, "db", "db.example.com")
	h.sh(t, "$E exec app"+curl+"https://example.com", "site example.com")
	inside := h.namespaceOf(t, "app")
	netlab.MustNotConnect(t, inside, h.sh(t, "$E inspect -f '{{.NetworkSettings.Networks.back.IPAddress}}' db")+":80")
	inside.Remove(t)

	h.sh(t, "for n in back jobs more; do $E network connect $n app; done")
	h.sh(t, "$E exec app"+curl+"http://db https://example.org https://example.net", "sibling", "site example.org", "site example.net")
	h.wantUnresolved(t, "app", "app.example.com")
	h.sh(t, "mknetd trace app db:80; mknetd trace db app:80; mknetd trace app example.org:443")
	h.sh(t, "$E network disconnect more app; $E network disconnect open app")
	h.fails(t, "$E exec app"+curl+"https://example.net", unresolved)
	h.sh(t, curl+"http://127.0.0.1:8080", "sibling")
	h.sh(t, "$E restart -t 0 app; mknetd policy allow app example.com")
	h.sh(t, "$E exec app"+curl+"http://db https://example.org https://example.com", "sibling", "site example.org", "site example.com")
	h.sh(t, "$E rm -f app db; $E network rm jobs more back open")
	h.wantNothingLeft(t)
}

func bothFamilies(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, "$E network create -d mknet --ipv6 -o allow=example.org jobs; $E run -d --name web --network jobs -p 8080:80"+webServer)
	h.await(t, curl+"http://localhost:8080", "sibling")
	for _, f := range []netlab.Family{netlab.IPv4, netlab.IPv6} {
		h.sh(t, "$E run --rm --network jobs box"+curl+f.Pick("-4", "-6")+" https://example.org http://web", "site example.org", "sibling")
		h.fails(t, "$E exec web"+curl+"https://"+netlab.At(sites.Address(f, "example.net"), 443), refused)
		h.wantPublished(t, f.Pick(netlab.HostAddr, netlab.HostAddr6))
	}
	h.sh(t, "$E rm -f web; $E network rm jobs")
	h.wantNothingLeft(t)
}

// wantPublished fetches the page at port 8080 from another machine.
func (h *host) wantPublished(t *testing.T, address string) {
	t.Helper()
	netlab.Contains(t, h.Internet.Run(t, "curl", "-sS", "http://"+netlab.At(address, 8080)), "sibling")
}
