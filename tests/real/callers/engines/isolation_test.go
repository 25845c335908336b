//go:build callers

package engines

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
)

// The matrix of isolation_matrix_test.go has the bridges as controls.
func TestShortIsolation(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, `for n in one two; do $E network create --ipv6 -d mknet $n; done
		$E network create --ipv6 -d mknet -o allow=example.org list`)
	app := h.startParty(t, "app", "one", 0)
	sibling := h.startParty(t, "sibling", "one", 0)
	db := h.startParty(t, "db", "two", 0)
	web := h.startParty(t, "web", "list", 8080)
	pod := h.podParty(t)
	machine := h.machineParty(t)
	wantApart := func() {
		t.Helper()
		wantWays(t, app, sibling, everyWay...)
		for _, pair := range [][2]party{{app, db}, {app, web}, {app, pod}, {pod, app}, {machine, app}} {
			wantWays(t, pair[0], pair[1])
		}
	}
	wantApart()
	h.WantTrace(t, "app", "db:80", "different networks")
	for _, client := range []party{app, pod, machine} {
		netlab.MustConnect(t, client.ns, netlab.At(netlab.HostAddr, web.hostPort))
		netlab.MustConnect(t, client.ns, netlab.At(netlab.HostAddr6, web.hostPort))
	}
	if onHost := (party{}); !onHost.reachesLoopbackPort(t, web) || machine.reachesLoopbackPort(t, web) {
		t.Error("a port at 127.0.0.1 must serve the host, and no other machine")
	}
	h.wantNoSilentLoss(t, web)

	t.Log("without mknetd, and then without any rule")
	h.Kill(t)
	wantWays(t, app, db)
	h.sh(t, "nft flush ruleset")
	wantApart()
	h.Start(t)

	t.Log("an operator's rules")
	h.ApplyPolicy(t, fmt.Sprintf(invitations, app.addresses[0], app.addresses[1]))
	wantWays(t, app, db, "tcp4/82", "tcp6/82")
	wantWays(t, app, web, "udp4/80", "udp6/80")
	wantWays(t, sibling, web)
	h.Confine(t, "pod", "{ingress: [{protocol: icmp}], egressDefault: deny}")
	wantWays(t, app, pod, "ping4", "ping6")
}

const invitations = `
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: db}
spec: {ingress: [{protocol: tcp, ports: [{port: 82}]}]}
---
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: web}
spec: {ingress: [{from: [{cidr: %s/32}, {cidr: "%s/128"}], protocol: udp, ports: [{port: 80}]}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: db}
spec: {securityGroupRefs: [{name: db}], endpoints: [{name: db}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: web}
spec: {securityGroupRefs: [{name: web}], endpoints: [{name: web}]}
`

// wantNoSilentLoss tries two things that work on a bridge, but not with a list.
func (h *host) wantNoSilentLoss(t *testing.T, confined party) {
	// Not from the gateway, which counts as a sibling.
	for i, from := range []string{netlab.HostAddr, netlab.HostAddr6} {
		address := confined.addresses[i]
		netlab.MustConnect(t, nil, netlab.At(address.String(), publicPort))
		err := netlab.ProbeTCP(nil, netip.MustParseAddr(from), netlab.At(address.String(), privatePort))
		if !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("the host connects to a closed port of %s: %v, want a refusal", address, err)
		}
	}
	groups := []string{"239.1.2.3:5000", "255.255.255.255:5001", "[ff05::7]:5002"}
	for _, group := range groups {
		netlab.Must(t, confined.ns.Enter(func() error {
			c, err := net.Dial("udp", group)
			if err != nil {
				return err
			}
			_, err = c.Write([]byte("hello"))
			return errors.Join(err, c.Close())
		}))
	}
	for _, group := range groups {
		h.await(t, "mknetd flows "+confined.name, group)
	}
}
