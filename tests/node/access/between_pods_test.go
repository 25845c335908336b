package access

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// podPair has two pods on a node that finds a new rule only by itself.
type podPair struct {
	*node.Node
	web, db *netlab.Namespace
	address map[netlab.Family][2]string
}

func newPodPair(t *testing.T, config ...string) *podPair {
	p := &podPair{Node: node.NewDual(t, append(config, "auditInterval: 10h")...), web: netlab.New(t), db: netlab.New(t)}
	web, db := p.AddPod(t, "web", p.web), p.AddPod(t, "db", p.db)
	p.address = map[netlab.Family][2]string{}
	for _, f := range netlab.Families {
		p.address[f] = [2]string{f.Of(web), f.Of(db)}
	}
	return p
}

// sh runs a script in which $WEB and $DB are the pods' addresses, $POOL contains both, and $IP is ip or ip6.
func (p *podPair) sh(t *testing.T, f netlab.Family, script string) {
	t.Helper()
	variables := fmt.Sprintf("WEB=%s DB=%s POOL=%s IP=%s OTHER=%s\n",
		p.address[f][0], p.address[f][1], privateRange(f), f.Pick("ip", "ip6"), f.Pick("192.0.2.1", "2001:db8::1"))
	program := f.Pick("iptables", "ip6tables") + "$KIND -w"
	netlab.Run(t, "sh", "-ec", variables+strings.ReplaceAll(script, "IPTABLES", program))
}

// openFlow returns a function that sends one datagram of an open flow to a port of db.
func (p *podPair) openFlow(t *testing.T, f netlab.Family, port int) (arrives func() bool) {
	receiver := netlab.ListenUDPIn(t, p.db, f.Family, port)
	sender := dial(t, p.web, "udp", netlab.At(p.address[f][1], port))
	netlab.Must(t, sender.SetDeadline(time.Time{})) // a test may last longer than the deadline of dial
	return func() bool {
		_, _ = sender.Write([]byte("x")) // a REJECT makes it fail
		netlab.Must(t, receiver.SetDeadline(time.Now().Add(time.Second)))
		_, err := receiver.Read(make([]byte, 1))
		if err != nil && !errors.As(err, new(*net.OpError)) {
			t.Fatal(err)
		}
		return err == nil
	}
}

func awaitFlow(t *testing.T, arrives func() bool, want bool) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if arrives() != want {
			return fmt.Errorf("want the datagram to arrive: %t", want)
		}
		return nil
	})
}

// usualRules has the forms that Docker, kube-proxy, libvirt, fail2ban and a typical server use.
const usualRules = `IPTABLES -P FORWARD DROP
	for chain in DOCKER-USER DOCKER KUBE-FORWARD; do IPTABLES -N $chain; IPTABLES -I FORWARD -j $chain; done
	IPTABLES -A DOCKER ! -i docker0 -o docker0 -j DROP
	IPTABLES -t raw -A PREROUTING -d $OTHER ! -i docker0 -j DROP
	IPTABLES -t raw -A PREROUTING -m rpfilter --invert -j DROP
	IPTABLES -A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
	IPTABLES -A KUBE-FORWARD -d $OTHER -p tcp -m comment --comment "has no endpoints" --dport 80 -j REJECT
	IPTABLES -A KUBE-FORWARD -p tcp -m addrtype --dst-type LOCAL --dport 30080 -j REJECT
	IPTABLES -A DOCKER-USER -s $OTHER -j REJECT
	IPTABLES -A DOCKER-USER -i lxcbr0 -j REJECT
	IPTABLES -A DOCKER-USER -s $WEB -o up0 -p udp --dport 9 -j DROP
	IPTABLES -A DOCKER-USER ! -i lxc+ -d $DB -j DROP
	IPTABLES -A DOCKER-USER ! -s $POOL -d $DB -j DROP
	IPTABLES -N PRIVATE; IPTABLES -A DOCKER -j PRIVATE
	IPTABLES -A PRIVATE -s $POOL -d $POOL -j RETURN
	IPTABLES -A PRIVATE -d $POOL -p udp -j DROP
	IPTABLES -A FORWARD -j REJECT`

const removeUsualRules = `IPTABLES -P FORWARD ACCEPT
	IPTABLES -t raw -D PREROUTING -d $OTHER ! -i docker0 -j DROP
	IPTABLES -t raw -D PREROUTING -m rpfilter --invert -j DROP
	for target in DOCKER-USER DOCKER KUBE-FORWARD REJECT; do IPTABLES -D FORWARD -j $target; done
	for chain in DOCKER-USER DOCKER KUBE-FORWARD PRIVATE; do IPTABLES -F $chain; IPTABLES -X $chain; done`

const port81 = " -p udp --dport 81 "

// ownRules each close UDP port 81 of db. -X stands for the verb.
var ownRules = map[string]struct{ verb, rule string }{
	"inserted":      {"-I", "-X FORWARD -s $WEB -d $DB" + port81 + "-j DROP"},
	"in a chain":    {"-A", "-X DOCKER-USER -d $POOL" + port81 + "-j REJECT"},
	"only a port":   {"-I", "-X FORWARD" + port81 + "-j DROP"},
	"by link":       {"-A", "-X DOCKER-USER -i lxc+ ! -o docker0" + port81 + "-j DROP"},
	"another match": {"-I", "-X FORWARD -m iprange --dst-range $DB-$DB" + port81 + "-j DROP"},
	"in table raw":  {"-A", "-t raw -X PREROUTING ! -s $OTHER" + port81 + "-j DROP"},
	"after FORWARD": {"-A", "-t mangle -X POSTROUTING -d $DB" + port81 + "-j DROP"},
	"by state":      {"-I", "-X FORWARD -m conntrack ! --ctstate INVALID" + port81 + "-j DROP"},
}

func TestOwnRuleHoldsBetweenPods(t *testing.T) { ownRulesHold(t) }

func TestOwnLegacyRuleHoldsBetweenPods(t *testing.T) {
	netlab.UseLegacy(t)
	ownRulesHold(t)
}

func ownRulesHold(t *testing.T) {
	p := newPodPair(t)
	open := netlab.NewFlows(t)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		arrives := p.openFlow(t, f, 81)
		check := func(t *testing.T, verb, rule string) {
			awaitFlow(t, arrives, true)
			p.sh(t, f, "IPTABLES "+strings.Replace(rule, "-X", verb, 1))
			awaitFlow(t, arrives, false)
			p.sh(t, f, "IPTABLES "+strings.Replace(rule, "-X", "-D", 1))
		}
		open.Allow("another port in "+f.String(), p.web, p.db, netlab.At(p.address[f][1], 80))
		t.Run("alone", func(t *testing.T) { check(t, "-I", ownRules["inserted"].rule) })
		open.Wait()
		open.Pause(func() { p.sh(t, f, usualRules) })
		defer open.Pause(func() { p.sh(t, f, removeUsualRules) })
		for name, own := range ownRules {
			t.Run(name, func(t *testing.T) { check(t, own.verb, own.rule) })
		}
	})
	open.Wait()
	open.Stop()
}

// No program of mknet has a part in this, so mknetd is dead.
func TestOtherFirewallsBetweenPods(t *testing.T) {
	p := newPodPair(t)
	p.Kill(t)
	defer p.Start(t)
	const drop = "$IP saddr $WEB udp dport 81 drop"
	const usual = `nft "table inet own { chain forward { type filter hook forward priority 5; policy drop
		ct state vmap { established: accept, invalid: drop }; ct state invalid drop; iifname docker0 drop
		$IP saddr $OTHER drop; ip saddr 10.0.0.0/8 accept; ip6 saddr fd00::/8 accept; }; }"`
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		arrives := p.openFlow(t, f, 81)
		for name, script := range map[string]string{
			"a native rule":   "nft insert rule inet own forward $IP saddr $WEB udp dport 81 drop",
			"a set":           "nft insert rule inet own forward $IP daddr { $DB, $OTHER } reject",
			"a verdict map":   "nft insert rule inet own forward udp dport vmap { 81: drop }",
			"a native policy": "nft flush chain inet own forward",
			"a map of states": "nft add chain inet own fresh; nft add rule inet own fresh " + drop +
				"; nft insert rule inet own forward 'ct state vmap { established : accept, new : jump fresh }'",
			"a state that drops":   "nft insert rule inet own forward 'ct state vmap { new : drop }'",
			"a policy behind goto": "nft add chain inet own empty; nft insert rule inet own forward $IP saddr $WEB goto empty",
			"a table named nat":    `nft "table inet nat { chain c { type filter hook forward priority 0; ` + drop + `; }; }"`,
			"the link's ingress": `LINK=$(ip -o route get $WEB | grep -o 'lxc[0-9a-f]*')
				nft "table netdev own { chain c { type filter hook ingress device $LINK priority 0; ` + drop + `; }; }"`,
			"a routing rule": "ip $([ $IP = ip ] || echo -6) rule add pref 50 from $WEB to $DB blackhole",
			"legacy beside":  "KIND=-legacy; IPTABLES -A FORWARD -d $DB -j DROP",
		} {
			t.Run(name, func(t *testing.T) {
				p.sh(t, f, usual)
				awaitFlow(t, arrives, true)
				p.sh(t, f, script)
				awaitFlow(t, arrives, false)
				p.sh(t, f, `nft delete table inet own; KIND=-legacy; IPTABLES -F; set +e; exec 2>/dev/null
					nft delete table inet nat; nft delete table netdev own; ip rule del pref 50; ip -6 rule del pref 50; true`)
				awaitFlow(t, arrives, true)
			})
		}
	})
}

// A rule that is older than the pods or than mknetd holds from the first packet, unless podPath is direct.
func TestEarlierRuleHoldsBetweenPods(t *testing.T) {
	for _, program := range []string{"iptables-nft", "iptables-legacy"} {
		t.Run(program, func(t *testing.T) {
			n := node.NewDual(t, "auditInterval: 10h")
			n.Stop(t)
			netlab.Run(t, program, "-I", "FORWARD", "-d", privateRange(netlab.IPv4), "-j", "DROP")
			defer netlab.Run(t, program, "-D", "FORWARD", "-d", privateRange(netlab.IPv4), "-j", "DROP")
			n.Start(t)
			web, db := netlab.New(t), netlab.New(t)
			n.AddPod(t, "web", web)
			server := netlab.ServeTCP(t, db, netlab.At(n.AddPod(t, "db", db).Address.String(), 80))
			netlab.MustNotConnect(t, web, server)
			n.Stop(t)
			n.Start(t)
			netlab.MustNotConnect(t, web, server)
			n.Stop(t)
			netlab.Run(t, "sed", "-i", "$a podPath: direct", n.Config)
			n.Start(t)
			netlab.MustConnect(t, web, server)
		})
	}
}

// A configuration of release 0.10 may have the value auto.
func TestPodPathChoosesTheWay(t *testing.T) {
	for path, direct := range map[string]bool{"auto": false, "host": false, "direct": true} {
		t.Run(path, func(t *testing.T) {
			p := newPodPair(t, "podPath: "+path)
			for _, f := range netlab.Families {
				netlab.MustPing(t, p.web, p.address[f][1])
			}
			counts := netlab.Run(t, p.Daemon, "bpf", "dump", "counts", "--config", p.Config, "--filter", "outcome=peer")
			if strings.Contains(counts, "packets=") != direct {
				t.Errorf("want the direct path: %t, got the counts %q", direct, counts)
			}
		})
	}
}

// A connection to a Service has the same addresses and ports as an earlier direct one. Its replies need the host's NAT.
func TestTranslatedConnectionSurvivesChangesOfPodPath(t *testing.T) {
	const service = "203.0.113.81"
	p := newPodPair(t, "podPath: direct")
	restartWith := func(path string) {
		p.Stop(t)
		netlab.Run(t, "sed", "-i", "s/^podPath.*/podPath: "+path+"/", p.Config)
		p.Start(t)
	}
	var listener net.Listener
	var err error
	p.db.Do(t, func() { listener, err = net.Listen("tcp4", ":80") })
	netlab.Must(t, err)
	defer listener.Close()
	connect := func(to string) (client, server net.Conn) {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: 4000}, Timeout: node.Patience}
		p.web.Do(t, func() { client, err = dialer.Dial("tcp4", netlab.At(to, 80)) })
		netlab.Must(t, err)
		netlab.Must(t, client.(*net.TCPConn).SetLinger(0)) // Close then frees the port at once
		server, err = listener.Accept()
		netlab.Must(t, err)
		return client, server
	}
	client, server := connect(p.address[netlab.IPv4][1])
	netlab.Must(t, errors.Join(client.Close(), server.Close()))

	restartWith("host")
	p.sh(t, netlab.IPv4, "IPTABLES -t nat -A PREROUTING -d "+service+" -j DNAT --to $DB")
	defer p.sh(t, netlab.IPv4, "IPTABLES -t nat -D PREROUTING -d "+service+" -j DNAT --to $DB")
	client, server = connect(service)
	defer client.Close()
	defer server.Close()

	restartWith("direct")
	_, err = server.Write([]byte("x"))
	netlab.Must(t, errors.Join(err, client.SetReadDeadline(time.Now().Add(node.Patience))))
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Errorf("the reply is lost: %v", err)
	}
}
