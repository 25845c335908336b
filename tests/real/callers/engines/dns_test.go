//go:build callers

package engines

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestLocalDNSServerOfPodman(t *testing.T) {
	h := newHost(t, "podman")
	h.localDNSServer(t)
	// The kernel accepts fewer kinds of rules from the relay in a user namespace.
	h.sh(t, "podman run --rm --uidmap 0:100000:65536 --network open box getent hosts example.org")
}

func (h *host) localDNSServer(t *testing.T) {
	netlab.ServeDNS(t, nil, "127.0.0.1:53", netlab.DNSZone(60, h.lookUp))
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.1\n"), 0o644))
	h.Internet.Run(t, "iptables", "-t", "raw", "-A", "PREROUTING", "-d", "192.0.0.0/16")
	h.sh(t, `$E network create plain; $E run --rm --network plain box getent hosts example.org
		$E network create -d mknet open; $E network create -d mknet --internal inner
		$E run -d --name job --network open box sleep 600`)
	set := func(policy string) string { return "mknetd policy set job -f " + netlab.WriteFile(t, policy) }
	// These packets have a usual TTL, as the last ones of a closed socket have.
	h.sh(t, `$E exec job sh -c 'timeout 1 nslookup a 192.0.0.8 & curl -m 1 192.0.0.8:53; wait'`)
	for i, c := range []struct {
		change   string
		resolves bool
	}{
		{"true", true},
		{set("egressDefault: deny"), false},
		{set("egress: [{to: [{domain: '*.example.org'}]}]"), true},
		{set("egress: [{to: [{domain: example.net}]}]"), false},
		{set("egress: [{to: [{cidr: 0.0.0.0/0}]}]"), true},
		{set("egress: [{protocol: tcp, ports: [{port: 443}]}]"), false},
		{set("egressDefault: audit"), true},
		{"mknetd policy remove job", true},
		{"$E network connect inner job", true},
		{"$E network disconnect open job", false},
	} {
		h.sh(t, c.change)
		name := fmt.Sprintf("n%d.example.org", i)
		out := h.sh(t, `$E exec job sh -c 'for o in edns0 use-vc; do RES_OPTIONS=$o getent hosts $0; done; true' `+name)
		if (strings.Count(out, name) == 2) != c.resolves || h.asked(name) != c.resolves {
			t.Errorf("step %d: the server was asked: %t, want %t; got %q", i, h.asked(name), c.resolves, out)
		}
	}
	netlab.Contains(t, h.Internet.Run(t, "iptables", "-t", "raw", "-vS", "PREROUTING", "1"), "-c 0 0")
}

func TestReverseLookupsOfPodman(t *testing.T) {
	h := newHost(t, "podman")
	for _, driver := range []string{"bridge", "mknet"} {
		h.sh(t, fmt.Sprintf(`podman network create --ipv6 -d %s of%[1]s
			podman run -d --name app-%[1]s --network of%[1]s box sleep 600`, driver))
		for _, field := range []string{"IPAddress", "GlobalIPv6Address"} {
			address := h.sh(t, fmt.Sprintf("podman inspect -f '{{.NetworkSettings.Networks.of%s.%s}}' app-%[1]s", driver, field))
			h.sh(t, "podman run --rm --network of"+driver+" box getent hosts "+address, "app-"+driver)
		}
	}
}
