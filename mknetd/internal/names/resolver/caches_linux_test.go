package resolver

import (
	"fmt"
	"strings"
	"testing"

	"mknet/internal/linux/hostdns"
	"mknet/tests/lab/netlab"
)

func TestNodeCaches(t *testing.T) {
	ns := netlab.New(t)
	ns.Run(t, "sh", "-ec", `ip link set lo up; ip link add kube-ipvs0 type veth peer nodelocaldns
		ip address add 10.96.0.10/32 dev kube-ipvs0; ip address add fd00:96::10/128 dev kube-ipvs0 nodad
		ip address add 192.0.2.53/32 dev nodelocaldns; ip address add fe80::1/64 dev nodelocaldns
		ip address add 192.0.2.1/32 dev lo`)
	for servers, want := range map[string]string{
		"10.96.0.10 fd00:96::10":               "[192.0.2.53]",
		"127.0.0.53 192.0.2.1:5353 192.0.2.99": "[192.0.2.53]",
		"192.0.2.1 192.0.2.53":                 "[192.0.2.1 192.0.2.53]",
	} {
		ns.Do(t, func() {
			if got := fmt.Sprint(nodeCaches(hostdns.Servers(strings.Fields(servers)))); got != want {
				t.Errorf("with the servers %s: got %s, want %s", servers, got, want)
			}
		})
	}
}
