package hostnames

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

const cdn = "203.0.113.1:80"

// onHost runs a command on the host, and another one at the end of the test.
func onHost(t *testing.T, do, undo string) {
	netlab.Shell(t, do)
	t.Cleanup(func() { netlab.Shell(t, undo) })
}

func withRule(t *testing.T, rule string) {
	onHost(t, rule, strings.Replace(rule, " -I ", " -D ", 1))
}

func TestTheHostSeesTheEndpointsOwnConnection(t *testing.T) {
	l := newLab(t)
	for _, kind := range []string{"veth", "multikernel"} {
		l.Run(t, kind, func(t *testing.T) {
			b := l.boot(t, kind, "box", "ok.test:80")
			link := b.Endpoint.HostLink
			for name, match := range map[string]string{"address": "-s " + b.Addr(), "link": "-i " + link} {
				t.Run("a rule for its "+name, func(t *testing.T) {
					withRule(t, "iptables -I FORWARD "+match+" -p tcp --dport 80 -j REJECT")
					b.Rejected(t, "tcp", cdn)
					l.WantTrace(t, "box", "ok.test:80", "no: ", "REJECT")
				})
			}
			t.Run("IPv6", func(t *testing.T) {
				withRule(t, "ip6tables -I FORWARD -i "+link+" -p tcp -j REJECT --reject-with tcp-reset")
				b.Rejected(t, "tcp", netlab.At(sites.Address(netlab.IPv6, "ok.test"), 80))
			})
			t.Run("routing by source", func(t *testing.T) {
				rule := " from " + b.Addr() + " to 203.0.113.1 prohibit"
				onHost(t, "ip rule add"+rule, "ip rule del"+rule)
				if _, err := b.TryDial(t, "tcp", cdn); err == nil {
					t.Error("connected")
				}
			})
			l.wantHosts(t)
			t.Run("NAT", func(t *testing.T) {
				onHost(t, "ip addr add 198.51.100.77/32 dev lo", "ip addr del 198.51.100.77/32 dev lo")
				withRule(t, "iptables -t nat -I POSTROUTING -s "+b.Addr()+" -j SNAT --to 198.51.100.77")
				page := b.connect(t, netlab.IPv4).send(t, get("ok.test", "/")).gets(t, http.StatusOK)
				netlab.Contains(t, page, "for 198.51.100.77 ")
			})
			t.Run("a narrow path", func(t *testing.T) {
				onHost(t, "ip route add 203.0.113.1 via "+netlab.InternetAddr+" mtu lock 1000", "ip route del 203.0.113.1")
				b.connect(t, netlab.IPv4).send(t, put("/", 100000)+strings.Repeat("x", 100000)).gets(t, http.StatusOK)
			})
			l.wantHosts(t, "ok.test", "ok.test")
			l.WantTrace(t, "box", "ok.test:80", "yes: ", "with a check of the HTTP Host", "HTTP relay")
		})
	}
}

func TestLimitsAndCountersOfTheLink(t *testing.T) {
	l := newLab(t)
	b := l.boot(t, "veth", "box", "ok.test:80")
	link := b.Endpoint.HostLink
	netlab.Shell(t, "tc qdisc add dev "+link+" root tbf rate 1gbit burst 100k latency 100ms")
	b.connect(t, netlab.IPv4).send(t, get("ok.test", "/bytes/5000000")).gets(t, http.StatusOK)
	var shaped int
	_, sent, _ := strings.Cut(netlab.Shell(t, "tc -s qdisc show root dev "+link), "Sent ")
	if _, err := fmt.Sscan(sent, &shaped); err != nil || shaped < 5000000 || shaped > 7500000 {
		t.Errorf("%d bytes of a download of 5 MB have passed the link's queue: %v", shaped, err)
	}
}

func TestNetworkACLAndPrivateAddresses(t *testing.T) {
	l := newLab(t, "privateRanges: [203.0.113.2/32]")
	b := l.boot(t, "veth", "box", "ok.test:80 far.test:80/private")
	sites.Resolve(t, b.Workload, "far.test")
	conn := sites.Dial(t, b.Workload, "203.0.113.2", 80)
	private := client{conn.(*net.TCPConn), bufio.NewReader(conn)}
	private.works(t, "far.test").send(t, get("bad.test", "/")).isRefused(t)

	b.connect(t, netlab.IPv4).works(t, "ok.test")
	l.DoctorSilent(t)

	l.ApplyPolicy(t, strings.ReplaceAll(node.ClosePort82, "82", "80"))
	b.Rejected(t, "tcp", cdn)
}
