package servernames

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

func (l *lab) changes(t *testing.T, f netlab.Family) {
	address := sites.Address(f, "")
	l.Allow(t, l.pod, "deny", sites.Rule("tcp", "a.test"))
	sites.Resolve(t, l.pod, "a.test")
	unchecked, _ := proven(t, l.pod, address, "other.test", l.raw)
	source := works(t, l.pod, address, "a.test")

	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test", "b.test"))
	isReset(t, unchecked, []byte{1})
	if got := works(t, l.pod, address, "a.test"); got != source {
		t.Errorf("the server sees %s, and under a tcp rule %s", got, source)
	}
	sites.Resolve(t, l.pod, "b.test")
	a, serverA := proven(t, l.pod, address, "a.test", l.raw)
	b, _ := proven(t, l.pod, address, "b.test", l.raw)

	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test"))
	isReset(t, b, []byte{1})
	goesOn(t, a, serverA)
	l.Allow(t, l.pod, "reject", sites.Rule("tls", "a.test"))
	l.pod.Rejected(t, "udp", netlab.At(address, 443))

	// Rules add up.
	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test"), sites.Rule("tcp", "b.test"))
	works(t, l.pod, address, "other.test")
	goesOn(t, a, serverA)

	// A check that a tcp rule has interrupted proves nothing.
	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test"))
	begun, server := sites.Connect(t, l.pod, address, l.raw)
	l.Allow(t, l.pod, "deny", sites.Rule("tcp", "a.test"))
	sites.Carry(t, begun, server, sites.Hello("other.test"))
	sites.Carry(t, server, begun, sites.ServerHello)
	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test"))
	isReset(t, begun, []byte{1})
}

// A flood can push out a handshake that is beyond its endpoint's share.
func (l *lab) lostEntry(t *testing.T, f netlab.Family) {
	client, _ := sites.Connect(t, l.pod, sites.Address(f, ""), l.raw)
	pins, _ := filepath.Glob("/sys/fs/bpf/*/maps/tls_handshakes")
	if len(pins) != 1 {
		t.Fatalf("the pins are %q, want one", pins)
	}
	hellos, err := ebpf.LoadPinnedMap(pins[0], nil)
	netlab.Must(t, err)
	defer hellos.Close()
	for key, _ := hellos.NextKeyBytes(nil); key != nil; key, _ = hellos.NextKeyBytes(nil) {
		netlab.Must(t, hellos.Delete(key))
	}
	isReset(t, client, sites.Hello("ok.test"))
	wantRecord(t, l.CDN, l.pod, client, "deny midstream")
}

func (l *lab) audit(t *testing.T, f netlab.Family) {
	address := sites.Address(f, "")
	l.Allow(t, l.pod, "audit", sites.Rule("tls", "a.test"))
	sites.Resolve(t, l.pod, "a.test")
	good, goodServer := proven(t, l.pod, address, "a.test", l.raw)
	other, _ := proven(t, l.pod, address, "other.test", l.raw)
	wantRecord(t, l.CDN, l.pod, other, "allow other.test audit")
	doubtful, doubtfulServer, rest := l.beforeCookie(t, f, "a.test", [2]byte{22, 3})
	sites.Carry(t, doubtful, doubtfulServer, rest)

	l.Allow(t, l.pod, "deny", sites.Rule("tls", "a.test"))
	isReset(t, other, []byte{1})
	isReset(t, doubtful, []byte{1})
	goesOn(t, good, goodServer)
}

// A SecurityGroup has the rule, and a NetworkACL the last word.
func (l *lab) documents(t *testing.T) {
	w := l.BootWorkload(t, "veth", "grouped", nil)
	l.ApplyPolicy(t, node.Document("SecurityGroup", "web", "{egress: ["+sites.Rule("tls", "*")+"]}")+
		node.Document("Attachment", "web", "{securityGroupRefs: [{name: web}], endpoints: [{name: grouped}]}"))
	sites.Resolve(t, w, "bad.test")
	sites.Resolve(t, w, "a.test")
	works(t, w, sites.Address(netlab.IPv4, ""), "bad.test")
	l.ApplyPolicy(t, node.Document("NetworkACL", "admin", "{egress: [{priority: 1, action: deny, domain: bad.test}, {priority: 2, action: allow}]}")+
		node.Document("Attachment", "admin", fmt.Sprintf("{networkACLRef: {name: admin}, subnets: [%s/32]}", w.Addr())))
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		works(t, w, sites.Address(f, ""), "a.test")
		conn := sites.Dial(t, w, sites.Address(f, ""), 443)
		isReset(t, conn, sites.Hello("bad.test"))
		wantRecord(t, l.CDN, w, conn, "deny bad.test not-listed")
	})
}

// Each kind reaches the internet and a pod of this node, and a child also its own namespace.
func (l *lab) modes(t *testing.T) {
	server := l.BootWorkload(t, "veth", "server", nil)
	sites.Serve(t, server.Namespace, 443, nil)
	for _, kind := range node.Kinds() {
		t.Run(kind, func(t *testing.T) {
			w := l.BootWorkload(t, kind, kind, node.Keys{"podAccess": "allow"})
			peers := "{domain: ok.test}"
			for _, f := range netlab.Families {
				peers += fmt.Sprintf(", {domain: pod.test, address: %q, private: true}", server.AddrIn(f))
			}
			if kind != "veth" {
				peers += fmt.Sprintf(", {domain: hop.test, address: %s, private: true}", w.Endpoint.Gateway)
			}
			l.Allow(t, w, "deny", "{to: ["+peers+"], protocol: tls, ports: [{port: 443}]}")
			only := func(t *testing.T, address, name string) (source string) {
				sites.Resolve(t, w, name)
				isReset(t, sites.Dial(t, w, address, 443), sites.Hello("other.test"))
				return works(t, w, address, name)
			}
			netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
				only(t, sites.Address(f, ""), "ok.test")
				if source := only(t, server.AddrIn(f), "pod.test"); source != w.AddrIn(f) {
					t.Errorf("the pod sees %s, want %s", source, w.AddrIn(f))
				}
			})
			if kind != "veth" && kind != "clone" {
				sites.Serve(t, w.Sandbox, 443, nil)
				only(t, w.Endpoint.Gateway.String(), "hop.test")
			}
		})
	}
}

// Connections go on without mknetd and the resolver, also in the middle of their check.
func (l *lab) kill(t *testing.T) {
	address := sites.Address(netlab.IPv6, "")
	l.Allow(t, l.pod, "deny", sites.Rule("tls", "ok.test"))
	sites.Resolve(t, l.pod, "ok.test")
	open, openServer := proven(t, l.pod, address, "ok.test", l.raw)
	half, halfServer := sites.Connect(t, l.pod, address, l.raw)
	hello := sites.Hello("ok.test", tls.X25519)
	sites.Carry(t, half, halfServer, hello[:50])
	checks := func() {
		goesOn(t, open, openServer)
		for _, f := range netlab.Families {
			works(t, l.pod, sites.Address(f, ""), "ok.test")
			isReset(t, sites.Dial(t, l.pod, sites.Address(f, ""), 443), sites.Hello("other.test"))
		}
	}
	netlab.Must(t, l.Resolver.Process.Signal(syscall.SIGKILL))
	l.Kill(t)
	checks()
	// Without its mark, the next mknetd takes the maps for those of another build.
	netlab.Run(t, "sh", "-ec", "rmdir /sys/fs/bpf/*/build-*")
	l.Start(t)
	checks()
	sites.Carry(t, half, halfServer, hello[50:])
	sites.Carry(t, halfServer, half, sites.ServerHello)
	goesOn(t, half, halfServer)
}
