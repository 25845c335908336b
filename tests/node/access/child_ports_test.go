package access

import (
	"encoding/json"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func policyCommand(t *testing.T, n *node.Node, args string, words ...string) {
	t.Helper()
	netlab.Contains(t, n.Command(strings.Fields("policy "+args)...), words...)
}

func mustAccept(t *testing.T, from *netlab.Namespace, addr string) {
	t.Helper()
	if err := netlab.ProbeTCP(from, netip.Addr{}, addr); err != nil {
		t.Errorf("connect to %s: %v", addr, err)
	}
}

// bootServer returns a child that listens on the ports 80 to 82.
func bootServer(t *testing.T, n *node.Node, kind, name string) *node.Workload {
	w := n.BootWorkload(t, kind, name, nil)
	for _, f := range netlab.Families {
		netlab.ListenSilentlyIn(t, w.Namespace, f)
	}
	return w
}

func TestChildPorts(t *testing.T) {
	n := node.NewDual(t)
	for _, f := range netlab.Families {
		netlab.ServeTCP(t, nil, netlab.At(f.Host, 7001))
		netlab.ServeTCP(t, n.Internet, netlab.At(f.Internet, 7001))
	}
	for _, kind := range []string{"multikernel", "tap", "clone"} {
		n.Run(t, kind, func(t *testing.T) { portOpensNothingElse(t, n, kind) })
	}
	n.Share(t, testTakenPorts, testPortsOfAGroupMember, testOwnPortOfPortmap, testLifeOfAPort,
		testListOfTheRuntime, testPortMappings)
}

func portOpensNothingElse(t *testing.T, n *node.Node, kind string) {
	web := bootServer(t, n, kind, "web")
	other := n.BootWorkload(t, "multikernel", "other", nil)
	policyCommand(t, n, "allow web -p 0.0.0.0:8002:80,[::]:8002:80 -p 0.0.0.0:8003:83/udp,[::]:8003:83/udp",
		"web changed")
	for _, hasList := range []bool{false, true} {
		if hasList {
			policyCommand(t, n, "allow web 192.0.2.1", "web created")
		}
		for _, f := range netlab.Families {
			for _, client := range []*netlab.Namespace{n.Internet, web.Namespace, nil} {
				mustAccept(t, client, netlab.At(f.Host, 8002))
			}
			mustAccept(t, nil, netlab.At(f.Pick("127.0.0.1", "::1"), 8002))
			netlab.MustNotConnect(t, other.Namespace, netlab.At(f.Host, 8002))
			netlab.MustNotConnect(t, other.Namespace, netlab.At(web.AddrIn(f), 80))
			netlab.MustNotConnect(t, web.Namespace, netlab.At(f.Host, 7001))
			site := netlab.At(f.Internet, 7001)
			otherPort := netlab.At(web.AddrIn(f), 81)
			if netlab.Closed(web.Namespace, site) != hasList || netlab.Closed(nil, otherPort) != hasList {
				t.Errorf("%s, with a list: %t: the port has changed other traffic", f, hasList)
			}
			server := netlab.ListenUDPIn(t, web.Namespace, f.Family, 83)
			to := netip.MustParseAddrPort(netlab.At(f.Host, 8003))
			_, err := netlab.ListenUDPIn(t, n.Internet, f.Family, 0).WriteToUDPAddrPort([]byte("?"), to)
			netlab.Must(t, errors.Join(err, server.SetReadDeadline(time.Now().Add(node.Patience))))
			_, err = server.Read(make([]byte, 1))
			netlab.Must(t, errors.Join(err, server.Close()))
		}
	}
	n.DoctorSilent(t)
	removed, err := exec.Command(n.Daemon, "policy", "remove", "web", "--config", n.Config).CombinedOutput()
	netlab.Must(t, err)
	netlab.Contains(t, string(removed), "stay open", "-p 0.0.0.0:8002:80/tcp")
}

func publishByPortmap(hostPort int) chainLink {
	mappings := []any{node.Keys{"hostPort": hostPort, "containerPort": 80, "protocol": "tcp"}}
	return chainLink{"portmap", node.Keys{"runtimeConfig": node.Keys{"portMappings": mappings}}}
}

func testTakenPorts(t *testing.T, n *node.Node) {
	web := bootServer(t, n, "multikernel", "web")
	n.AddWorkload(t, "tap", "first", nil)
	n.AddWorkload(t, "tap", "closed", node.Keys{"publishPorts": false})
	policyCommand(t, n, "allow first -p 0.0.0.0:8010:80", "first changed")
	addChain(t, n, "pod", netlab.New(t), publishByPortmap(8011))
	netlab.ServeTCP(t, nil, "127.0.0.1:8012")
	for args, reason := range map[string]string{
		"-p 8010:80": "is taken", "-p 0.0.0.0:8010:80": "is taken", "-p 8011:80": "is taken", "-p 8012:80": "in use",
		"-p 8020:81": "in use", "-p 192.0.2.77:8013:80": "cannot assign", "-p 0": "from 1 to 65535",
		"-p auto": "write PORT", "-p 80/sctp": "tcp or udp", "-p 9000-9255": "at most 256",
		"localhost:5432": "only for a job",
	} {
		policyCommand(t, n, "allow web -p 8020:80 "+args, reason, "exit status")
	}
	policyCommand(t, n, "allow closed -p 8020:80", "publishPorts", "exit status")
	policyCommand(t, n, "revoke first -p 0.0.0.0:8010:80 -p 8020:80", "not open", "exit status")
	if ep := n.Endpoint(t, web.Endpoint.Generation); len(ep.Ports) > 0 || ep.Policy != "" {
		t.Errorf("refused calls have left the ports %q and the policy %q", ep.Ports, ep.Policy)
	}
	policyCommand(t, n, "allow web -p 8020:80 -p localhost:8021:80", "web changed")
	for _, port := range []int{8020, 8021} {
		mustAccept(t, nil, netlab.At("127.0.0.1", port))
		for _, f := range netlab.Families {
			netlab.MustNotConnect(t, n.Internet, netlab.At(f.Host, port))
		}
	}
	if l, err := net.Listen("tcp", ":8010"); err == nil {
		l.Close()
		t.Error("a server of the host has got a child's port")
	}
}

func testPortsOfAGroupMember(t *testing.T, n *node.Node) {
	w := bootServer(t, n, "multikernel", "w-1")
	policyCommand(t, n, "allow w-1 -p 0.0.0.0:8030:81", "w-1 changed")
	n.ApplyPolicy(t, node.OnlyPort80)
	mustAccept(t, n.Internet, netlab.At(netlab.HostAddr, 8030))
	mustAccept(t, nil, netlab.At(w.Addr(), 80))
	netlab.MustNotConnect(t, nil, netlab.At(w.Addr(), 82))
}

func testOwnPortOfPortmap(t *testing.T, n *node.Node) {
	web := bootServer(t, n, "multikernel", "web")
	chain := podChain{n: n, call: web.Call, result: web.Call.Config["prevResult"].(json.RawMessage)}
	_, err := chain.run(t, "ADD", publishByPortmap(8040))
	netlab.Must(t, err)
	for _, f := range netlab.Families {
		mustAccept(t, web.Namespace, netlab.At(f.Host, 8040))
	}
	_, err = chain.run(t, "DEL", publishByPortmap(8040))
	netlab.Must(t, err)
}

func testLifeOfAPort(t *testing.T, n *node.Node) {
	web := bootServer(t, n, "multikernel", "web")
	gen := web.Endpoint.Generation
	policyCommand(t, n, "allow web 192.0.2.1 -p 0.0.0.0:8050:80 -p [::]:8050:80", "web created")
	both := api.LocalPorts{Published: []string{"0.0.0.0:8050:80", "0.0.0.0:8051:81"}}
	opened, err := n.Client(t).OpenLocalPorts(t.Context(), gen, both)
	all, errList := n.Client(t).LocalPorts(t.Context(), gen)
	netlab.Must(t, errors.Join(err, errList))
	if !slices.Equal(opened.Published, []string{"0.0.0.0:8051:81/tcp"}) || len(all.Published) != 3 {
		t.Errorf("opened %q, and has %q", opened.Published, all.Published)
	}
	netlab.Contains(t, n.Command("endpoints"), "8050:80")

	n.Kill(t)
	mustAccept(t, n.Internet, netlab.At(netlab.HostAddr, 8050))
	netlab.Run(t, "nft", "flush", "ruleset")
	n.Start(t)
	n.AwaitRepair(t)
	netlab.Run(t, "nft", "flush", "ruleset")
	n.AwaitRepair(t)
	for _, f := range netlab.Families {
		mustAccept(t, n.Internet, netlab.At(f.Host, 8050))
	}
	mustAccept(t, nil, "[::1]:8050")

	var client net.Conn
	n.Internet.Do(t, func() { client, err = net.Dial("tcp", netlab.At(netlab.HostAddr, 8051)) })
	netlab.Must(t, err)
	defer client.Close()
	netlab.Must(t, n.Client(t).RevokeLocalPorts(t.Context(), gen, opened))
	if err := netlab.SendAndWait(client); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection to a closed port: got %v, want a reset", err)
	}
	netlab.MustNotConnect(t, n.Internet, netlab.At(netlab.HostAddr, 8051))
	netlab.MustNotConnect(t, nil, netlab.At(web.Addr(), 81))

	web.Stop()
	netlab.Must(t, n.Del(t, web.Endpoint))
	if rules := node.Rules(t, "--dport 8050"); len(rules) > 0 {
		t.Errorf("the port has outlasted its endpoint: %q", rules)
	}
	netlab.ServeTCP(t, nil, ":8050")
}
