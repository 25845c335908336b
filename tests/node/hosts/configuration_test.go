package hosts

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// The NetworkACL of the pools closes the UDP ports from 8100, and the SecurityGroup those from 8200.
const closingDocuments = `
{apiVersion: mknet.internal/v1, kind: NetworkACL, metadata: {name: acl}, spec: {egress: [
  {priority: 1, action: deny, protocol: udp, ports: [{portRange: {from: 8100, to: 8199}}]}, {priority: 2, action: allow}]}}
---
{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: acl}, spec: {networkACLRef: {name: acl}, pools: [pods, children]}}
---
{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: group}, spec: {egress: [
  {protocol: tcp}, {protocol: udp, ports: [{portRange: {from: 8000, to: 8199}}]}]}}
---
{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: group}, spec: {securityGroupRefs: [{name: group}], endpoints: [{name: "old-*"}]}}
`

// keyChange is a row of TestEveryKeyChangesUnderRunningEndpoints.
type keyChange struct {
	set     node.Keys // nil as a value removes the key
	refused []string  // the endpoints that mknetd must name; none: it must start
}

func pool(name, prefix string) node.Keys { return node.Keys{"name": name, "prefix": prefix} }

func keyChanges(t *testing.T, dir string) []keyChange {
	all, children := []string{"old-veth", "old-tap", "old-multikernel"}, []string{"old-tap", "old-multikernel"}
	certificate := selfSigned(t, dir+"/tls.pem")
	netlab.Must(t, os.Mkdir(dir+"/empty.d", 0o700))
	netlab.Run(t, "cp", "-a", dir+"/policy.d", dir+"/copy.d")
	netlab.Must(t, os.WriteFile(dir+"/kubeconfig", []byte(`{apiVersion: v1, kind: Config, current-context: c,
  contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: "https://127.0.0.1:1"}}]}`), 0o600))
	return []keyChange{
		{node.Keys{"stateDir": dir + "/other"}, all},
		{node.Keys{"policyDir": dir + "/empty.d"}, all},
		{node.Keys{"policyDir": dir + "/missing.d"}, all},
		{node.Keys{"kubernetes.kubeconfig": dir + "/kubeconfig", "pools": nil}, all},
		{node.Keys{"firewall": "legacy"}, all},
		{node.Keys{"childPool": "172.28.0.0/16"}, children},
		{node.Keys{"transitPool": "198.18.0.0/16"}, children},
		{node.Keys{"childPool": "10.91.0.0/16", "pools": nil}, all},
		{node.Keys{"pools": []node.Keys{{"name": "pods", "prefix": "10.91.0.0/24", "gateway": "10.91.0.254"}}}, all[:1]},
		{node.Keys{"pools": []node.Keys{pool("renamed", "10.91.0.0/24")}, "log.level": "debug"}, nil},
		{node.Keys{"pools": []node.Keys{pool("pods", "10.92.0.0/24")}}, nil},
		{node.Keys{"pools": []node.Keys{pool("pods", "10.91.0.0/16")}}, nil},
		{node.Keys{"pools": nil}, nil},
		{node.Keys{"childPool6": "fd00:31::/64"}, children},
		{node.Keys{"childPool6": nil}, children},
		{node.Keys{"childPool6": "fd00:30::/48", "masquerade6": false}, nil},
		{node.Keys{"pools": []node.Keys{{"name": "pods", "prefix": "10.92.0.0/24", "gateway": "10.92.0.2", "prefix6": "fd00:91::/64"}}}, all[:1]},
		{node.Keys{"childPool": "172.30.0.0/17", "transitPool": "198.19.0.0/17"}, nil},
		{node.Keys{"policyDir": dir + "/copy.d"}, nil},
		{node.Keys{"socket": dir + "/other.sock", "socketGroup": "1"}, nil},
		{node.Keys{"tcp.address": "127.0.0.1:9465", "tcp.certificate": certificate, "tcp.key": certificate, "tcp.clientCA": certificate}, nil},
		{node.Keys{"egress": netlab.UplinkName, "mtu": 1300}, nil},
		{node.Keys{"resolver": node.Keys{"nameservers": []string{netlab.HostAddr}}}, nil},
		{node.Keys{"metadataAddresses": []string{"203.0.113.254", "2001:db8:ff::254"}, "nat64Prefixes": []string{"2001:db8:64::/48"}, "privateRanges": []string{"192.0.2.0/24"}}, nil},
		{node.Keys{"hostAccess": "allow", "podAccess": "allow"}, nil},
		{node.Keys{"routedFrom": []string{"0.0.0.0/0", "::/0"}}, nil},
		{node.Keys{"podPath": "direct", "tcx": "always", "fastPath": true}, nil},
		{node.Keys{"nodeProbes": "allow", "neighbourShare": "all"}, nil},
		{node.Keys{"connectionLimit": 20000}, nil},
		{node.Keys{"ebpf": "optional", "probePeers": []string{netlab.At(netlab.InternetAddr, 443)}}, nil},
		{node.Keys{"proxy": []string{netlab.At(netlab.InternetAddr, 3128)}}, nil},
		{node.Keys{"quarantine": "0s", "shimGrace": "1s", "auditInterval": "0s"}, nil},
		{node.Keys{"metricsAddress": "127.0.0.1:9464", "log.format": "json"}, nil},
		{node.Keys{"names.servers": []string{netlab.InternetAddr}, "names.keep": "1s", "names.rate": 0}, nil},
		{node.Keys{"flows.record": "all", "flows.file": dir + "/flows.jsonl", "flows.fileMegabytes": 1}, nil},
		{node.Keys{"flows.record": "none"}, nil},
		{node.Keys{"kubernetes.encrypt": "require", "kubernetes.wireguardPort": 9110, "kubernetes.clusterCIDRs": []string{"10.244.0.0/16"}}, nil},
		{node.Keys{"kubernetes.node": "n", "kubernetes.routes": "direct", "kubernetes.vxlanPort": 8472, "kubernetes.ipv6": true, "kubernetes.clusterDomain": "corp.example", "kubernetes.childClasses": []string{"c"}}, nil},
		{node.Keys{"firewall": "nft", "deferredDelDir": dir + "/deferred"}, nil},
	}
}

// After each change, a running pod, guest and child still work and are still closed. Or mknetd
// refuses the change, and names them.
func TestEveryKeyChangesUnderRunningEndpoints(t *testing.T) {
	suite.Target(t, "sweep")
	n := node.NewDual(t)
	socket := n.Socket
	base := node.Keys{"socket": socket, "stateDir": n.Dir + "/state", "policyDir": n.Dir + "/policy.d", "childPool6": "fd00:30::/64"}
	base["pools"] = []node.Keys{{"name": "pods", "prefix": "10.91.0.0/24", "prefix6": "fd00:91::/64"}}
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, closingDocuments), "--config", n.Config)
	var running []*node.Workload
	for _, kind := range []string{"veth", "tap", "multikernel"} {
		running = append(running, n.BootWorkload(t, kind, "old-"+kind, node.Keys{"hostAccess": "deny"}))
	}
	flows := netlab.NewFlows(t)
	n.Internet.AddRoute(t, netlab.Route{To: "fd00:91::/64", Via: netlab.HostAddr6}) // for masquerade6: false
	for i, w := range running {
		for _, f := range netlab.Families {
			name := w.Endpoint.ContainerID + " in " + f.String()
			flows.Allow(name, w.Namespace, n.Internet, netlab.At(f.Internet, 8000+i))
			for j, closed := range []struct {
				why, addr string
				in        *netlab.Namespace
			}{
				{" against the ACL", netlab.At(f.Internet, 8100+i), n.Internet},
				{" against the group", netlab.At(f.Internet, 8200+i), n.Internet},
				{" to the host", netlab.At(f.Host, 8010+i), nil},
			} {
				if f == netlab.IPv4 || i == j { // each flow costs much processor time
					flows.Forbid(name+closed.why, w.Namespace, closed.in, closed.addr)
				}
			}
		}
	}
	changes := keyChanges(t, n.Dir)
	wantRowForEveryKey(t, changes)

	var fastPath any
	for _, c := range append(changes, keyChange{}) {
		config := maps.Clone(base)
		maps.Copy(config, c.set)
		maps.DeleteFunc(config, func(_ string, value any) bool { return value == nil })
		text, err := json.Marshal(config)
		netlab.Must(t, err)
		netlab.Must(t, os.WriteFile(n.Config, text, 0o600))
		n.Stop(t)
		if c.refused != nil {
			wantRefusal(t, n, running, c.refused)
		} else {
			n.Socket = config["socket"].(string)
			if config["fastPath"] == fastPath {
				n.Start(t)
			} else { // Linux stops a link while it adds or removes a clsact, see qdisc_graft in net/sched/sch_api.c
				flows.Pause(func() { n.Start(t) })
			}
			fastPath = config["fastPath"]
			if pools, _ := c.set["pools"].([]node.Keys); len(pools) > 0 && pools[0]["name"] == "renamed" {
				wantRoomInRenamedPool(t, n, flows)
			} else if c.set["pools"] != nil || c.set["childPool"] != nil {
				wantRoomForMore(t, n)
			}
			for _, w := range running {
				netlab.Must(t, w.CNI(t, n, "CHECK"))
			}
		}
		if flows.Wait(); t.Failed() {
			t.Fatalf("after the change %v", c.set)
		}
	}
	flows.Stop()
}

func wantRowForEveryKey(t *testing.T, changes []keyChange) {
	page, err := os.ReadFile("../../../docs/reference.md")
	netlab.Must(t, err)
	_, table, _ := strings.Cut(string(page), "<!-- mknetd:") // made from the keys themselves
	table, _, _ = strings.Cut(table, "<!-- end of mknetd")
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)`").FindAllStringSubmatch(table, -1)
	if len(rows) == 0 {
		t.Fatal("the page has no table of keys")
	}
	for _, row := range rows {
		if !slices.ContainsFunc(changes, func(c keyChange) bool { return c.set[row[1]] != nil }) {
			t.Errorf("key %s has no row in keyChanges", row[1])
		}
	}
}

func wantRefusal(t *testing.T, n *node.Node, running []*node.Workload, names []string) {
	t.Helper()
	for _, command := range []string{"serve", "config check", "doctor --check config", "purge"} {
		out, err := netlab.Try("timeout", slices.Concat([]string{"60", n.Daemon, "--config", n.Config}, strings.Fields(command))...)
		said := fmt.Sprint(out, err)
		for _, w := range running {
			if name := w.Endpoint.ContainerID; err == nil || strings.Contains(said, name+" (") != slices.Contains(names, name) {
				t.Errorf("mknetd %s must fail and name only %v: %s", command, names, said)
			}
		}
	}
}

// wantRoomForMore starts new endpoints beside the running ones.
func wantRoomForMore(t *testing.T, n *node.Node) {
	server := netlab.ServeTCP(t, n.Internet, fmt.Sprint(netlab.InternetAddr, ":", 9000+n.DaemonPID()%20000))
	for _, kind := range []string{"veth", "tap"} {
		w := n.BootWorkload(t, kind, "new", nil)
		netlab.MustConnect(t, w.Namespace, server)
		w.Stop()
		netlab.Must(t, w.CNI(t, n, "DEL"))
	}
}

// wantRoomInRenamedPool expects that no endpoint starts until the Attachment has the pool's new name.
func wantRoomInRenamedPool(t *testing.T, n *node.Node, flows *netlab.Flows) {
	call := node.Call{Verb: "ADD", ContainerID: "early", Netns: netlab.New(t).Path(), IfName: "eth0"}
	_, err := n.CNI(t, call)
	node.WantCode(t, err, 11, `pool "pods" is not configured`)
	flows.Wait()

	// Without the subnet, mknetd would refuse the next row: see TestSecondRenameOfAPoolOpensNoPod.
	renamed := strings.Replace(closingDocuments, "pools: [pods,", "subnets: [10.91.0.0/24], pools: [renamed,", 1)
	file := n.Dir + "/policy.d/applied.yaml"
	original, err := os.ReadFile(file)
	netlab.Must(t, err)
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, renamed), "--config", n.Config)
	wantRoomForMore(t, n)
	netlab.Must(t, os.WriteFile(file, original, 0o600)) // for the next row
}

// After one rename, only the prefix ties a running pod to the pool that its Attachment names.
func TestSecondRenameOfAPoolOpensNoPod(t *testing.T) {
	n := node.New(t, node.PodPool)
	rename := func(from, to string) {
		n.Stop(t)
		netlab.Run(t, "sed", "-i", "s/name: "+from+"/name: "+to+"/", n.Config)
	}
	attach := func(target string) { n.ApplyPolicy(t, strings.Replace(closingDocuments, "pools: [pods,", target, 1)) }
	attach("pools: [pods,")
	pod := n.BootWorkload(t, "veth", "pod", nil)
	rename("pods", "second")
	n.Start(t)
	attach("pools: [second,")
	rename("second", "third")
	wantRefusal(t, n, []*node.Workload{pod}, []string{"pod"})
	netlab.Contains(t, n.Command("config", "check"), "would lose their NetworkACL")

	netlab.Run(t, "sed", "-i", "s/name: third/name: second/", n.Config)
	n.Start(t)
	attach("subnets: [10.91.0.0/24], pools: [second,")
	flows := netlab.NewFlows(t)
	flows.Allow("allowed", pod.Namespace, n.Internet, netlab.At(netlab.InternetAddr, 8000))
	flows.Forbid("against the ACL", pod.Namespace, n.Internet, netlab.At(netlab.InternetAddr, 8100))
	rename("second", "third")
	n.Start(t)
	flows.Wait()
	flows.Stop()
}

// A lease can outlive its pool.
func TestLeaseOfARemovedPool(t *testing.T) {
	n := node.New(t, node.PodPool)
	lease, err := n.Client(t).Allocate(t.Context(), api.LeaseRequest{TTLSeconds: 600})
	netlab.Must(t, err)
	n.Stop(t)
	netlab.Run(t, "sed", "-i", "s/10.91/10.92/", n.Config)
	n.Start(t)
	_, err = n.Client(t).CreateEndpoint(t.Context(), api.CreateRequest{
		Attachment: endpoint.Attachment{Network: node.Network, ContainerID: "c1", IfName: "eth0"},
		Mode:       endpoint.Veth, NetnsPath: netlab.New(t).Path(), Lease: lease.ID,
	}, nil)
	if api.CodeOf(err) != api.FailedPrecondition {
		t.Errorf("ADD with the lease: %v", err)
	}
	if ep := n.AddPod(t, "c1", netlab.New(t)); !netip.MustParsePrefix("10.92.0.0/24").Contains(ep.Address) {
		t.Errorf("the next pod has %s", ep.Address)
	}
}

// If the containers end while mknetd refuses to start, their DELs wait for it. They must not keep it waiting.
func TestRefusedChangePassesAfterTheEndpointsEnd(t *testing.T) {
	n := node.New(t)
	sandbox := netlab.New(t)
	n.Add(t, "c1", sandbox, "eth0")
	n.Stop(t)
	netlab.Run(t, "sed", "-i", "$a childPool: 172.28.0.0/16", n.Config)
	netlab.Contains(t, n.Command("config", "check"), "childPool", "c1 (172.30.0.2)")
	sandbox.Remove(t)
	netlab.Eventually(t, node.Patience, func() error { // the kernel removes the links a moment later
		_, err := netlab.Try(n.Daemon, "config", "check", "--config", n.Config)
		return err
	})
	n.Start(t)
	if ep := n.Add(t, "c2", netlab.New(t), "eth0"); ep.Address.String() != "172.28.0.2" {
		t.Errorf("the next child has %s", ep.Address)
	}
}

// selfSigned writes a certificate and its key into one file.
func selfSigned(t *testing.T, path string) string {
	public, private, err := ed25519.GenerateKey(nil)
	netlab.Must(t, err)
	certificate, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	netlab.Must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	netlab.Must(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	netlab.Must(t, os.WriteFile(path, text, 0o600))
	return path
}
