// Package daily plays everyday situations on the reference plugin ptp and on mknet. All
// networks must pass the same checks. Where they differ on purpose, the situation says so.
package daily

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("callers")
	netlab.Main(m)
}

// onlyIPv4 begins the name of a situation that is about a setting or a rule of IPv4.
const onlyIPv4 = "IPv4: "

var situations = []struct {
	name string
	play func(*testing.T, *host)
}{
	{"pod, host and internet", neighbours},
	{"published port", publishedPort},
	{"fixed address, started again", fixedAddress},
	{"large datagrams", largeDatagrams},
	{"many queries from new sockets", manyQueries},
	{"low source port", lowSourcePort},
	{"published source port", publishedSourcePort},
	{"traceroute and path MTU", icmpErrors},
	{"bandwidth limits", bandwidthLimits},

	{"sandbox with its own stack", ownStack},
	{onlyIPv4 + "guest with a route for the whole prefix", wholePrefix},
	{"VM behind a bridge", bridgedVM},
	{"VPN in the pod", vpnInPod},
	{"interface goes down and up", linkFlap},
	{"the runtime has disabled IPv6", disabledInNamespace},
	{"renamed interface", renamedInterface},
	{"interface moved to an inner namespace", movedInterface},
	{"tuning sets the MAC address", tunedMAC},
	{"tuning lowers the MTU", tunedMTU},
	{"a plugin removes the default route", overriddenRoute},
	{"source-based routing", sourceBasedRouting},

	{"second network", secondNetwork},
	{"IPAM withholds the default route", withheldDefault},
	{"IPAM gives metrics and tables", tunedRoutes},
	{"IPAM gives a narrow subnet and one default route", narrowSubnet},
	{"IPAM gives IPv6 first", ipv6First},
	{onlyIPv4 + "IPAM gives an idle IPv6 route", idleIPv6Route},

	{"offline host", offlineHost},
	{"VPN on the host", vpnOnHost},
	{"small VPN on the host", smallVPN},
	{"foreign routes in the subnet", routesInSubnet},
	{"leftover bridge", leftoverBridge},
	{onlyIPv4 + "strict reverse path filter", strictReversePath},
	{"the administrator denies a port", administratorDenies},
	{"the administrator marks packets", administratorMarks},
	{"the administrator translates addresses", administratorTranslates},
	{onlyIPv4 + "native nftables firewall", nativeFirewall},
	{onlyIPv4 + "native deny in a chain of iptables", nativeDeny},

	{"protection: foreign source address", foreignSource},
	{onlyIPv4 + "protection: internal network of the host", internalNetwork},
	{"protection: unpublished port", unpublishedPort},
}

// The policy has no rule for replies or ICMP errors.
const policy = `apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: daily}
spec:
  ingress: [{protocol: tcp, ports: [{port: 80}]}, {protocol: udp, ports: [{port: 53}]}]
  egress: [{protocol: tcp, ports: [{port: 80}]}, {protocol: udp, ports: [{port: 53}]}, {protocol: icmp}]
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: daily}
spec: {securityGroupRefs: [{name: daily}], endpoints: [{name: "*"}]}
`

func TestPolicy(t *testing.T) {
	h := withPools(t)
	file := t.TempDir() + "/policy.yaml"
	netlab.Must(t, os.WriteFile(file, []byte(policy), 0o600))
	netlab.Run(t, h.mknet.Daemon, "policy", "apply", "-f", file, "--config", h.mknet.Config)
	play(t, h)
	netlab.MustNotConnect(t, nil, netlab.ServeTCP(t, h.peer.Namespace, netlab.At(h.peer.addr, 81)))
}

func withPools(t *testing.T) *host {
	d := node.Beside(t, "routedFrom: []", "pools: ["+first.pool()+", "+second.pool()+"]")
	d.Start(t)
	return &host{mknet: d, internet: d.Internet, plugin: func(n network) conf {
		return conf{"type": "mk-cni", "mode": "veth", "socket": d.Socket, "pool": n.name}
	}}
}

func play(t *testing.T, h *host) {
	h.start(t)
	h.eachFamily(t, func(t *testing.T) {
		for _, s := range situations {
			if isIPv6() && strings.HasPrefix(s.name, onlyIPv4) {
				continue
			}
			t.Run(s.name, func(t *testing.T) {
				s.play(t, h)
				if h.mknet != nil {
					h.mknet.AwaitRepair(t)
					h.mknet.DoctorSilent(t)
				}
			})
		}
	})
}

func (h *host) eachFamily(t *testing.T, test func(*testing.T)) {
	choose := func(f netlab.Family) { family = f; h.peer.chooseFamily() }
	defer choose(netlab.IPv4)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		choose(f)
		test(t)
	})
}
