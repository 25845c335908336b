//go:build callers

package engines

import (
	"os"
	"testing"

	"mknet/tests/lab/netlab"
)

// countRelays takes the place of portmap, and notes how many containers have their DNS relay.
const countRelays = `#!/bin/sh
for ns in /run/docker/netns/*; do nsenter --net="$ns" ss -Hlun sport 553; done | wc -l >>/opt/relays
exec /usr/lib/cni/portmap
`

func TestNamesDoNotWaitForPorts(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, `docker network create -d mknet -o allow=example.org jobs; mkdir -p /opt/cni/bin
		for n in 1 2 3; do docker run -d --name web$n --network jobs -p 808$n:80 box sleep 600; done`)
	h.Stop(t)
	h.sh(t, "iptables -t nat -F CNI-HOSTPORT-DNAT")
	netlab.Must(t, os.WriteFile("/opt/cni/bin/portmap", []byte(countRelays), 0o755))
	h.Start(t)
	h.await(t, "test -s /opt/relays", "")
	if got := h.sh(t, "head -1 /opt/relays"); got != "3" {
		t.Errorf("%s of 3 containers have a relay when portmap first runs", got)
	}
	h.sh(t, "docker exec web1 curl -sS https://example.org", "site example.org")
}
