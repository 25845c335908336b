//go:build callers

package engines

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestShortDocker(t *testing.T)           { listConfines(t, "docker") }
func TestDockerHostAndPorts(t *testing.T)    { hostAndPorts(t, "docker") }
func TestDockerSeveralNetworks(t *testing.T) { severalNetworks(t, "docker") }
func TestDockerBothFamilies(t *testing.T)    { bothFamilies(t, "docker") }

func TestShortCompose(t *testing.T) {
	h := newHost(t, "docker")
	compose := "docker compose -p shop -f " + netlab.WriteFile(t, `
services:
  db: {image: box, command: httpd -f -h /www, stop_grace_period: 0s, networks: [back]}
  app:
    image: box
    command: sleep 600
    stop_grace_period: 0s
    networks: {back: {}, default: {driver_opts: {allow: example.com}}}
networks:
  default: {driver: mknet, driver_opts: {allow: "example.org, *.example.org:80,443"}}
  back: {driver: mknet, internal: true}
`)
	h.sh(t, compose+" up -d")
	h.await(t, "docker exec shop-app-1"+curl+"http://db", "sibling")
	h.sh(t, "docker exec shop-app-1"+curl+"https://www.example.org https://example.com", "site www.example.org", "site example.com")
	h.wantUnresolved(t, "shop-app-1", "example.net")
	h.wantNoQueryLeaves(t, "shop-app-1") // so that CI checks each new release of Docker
	h.wantUnresolved(t, "shop-db-1", "example.org")
	h.await(t, "mknetd flows shop-app-1", "example.net")
	h.sh(t, compose+" down")
	h.wantNothingLeft(t)
}

// wantNoQueryLeaves asks the relay for random names, and wants the port of dockerd's own server closed.
func (h *host) wantNoQueryLeaves(t *testing.T, container string) {
	t.Helper()
	ns := h.namespaceOf(t, container)
	defer ns.Remove(t)
	for _, network := range []string{"udp", "tcp"} {
		ofDockerd := strings.Fields(ns.Run(t, "ss", "-Hln", "--"+network, "src", "127.0.0.11"))[3]
		if ns.Enter(func() error { return sendTo(network, ofDockerd) }) == nil {
			t.Errorf("%s reaches dockerd at %s/%s", container, ofDockerd, network)
		}

		var conn net.Conn
		netlab.Must(t, ns.Enter(func() (err error) { conn, err = net.Dial(network, "127.0.0.11:53"); return err }))
		defer conn.Close()
		netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
		kinds := []dns.Type{dns.TypeA, dns.TypeAAAA, dns.TypeTXT, dns.TypeMX, dns.TypeSRV, dns.TypePTR, dns.TypeALL}
		for _, kind := range kinds {
			for _, suffix := range []string{"", ".example.net", ".in-addr.arpa"} {
				name := strings.ToLower(rand.Text()) + suffix
				if _, err := netlab.AskDNS(conn, netlab.DNSQuery(name, kind)); err != nil || h.asked(name) {
					t.Fatalf("%s asks by %s for %s %s: has left the host: %t, error: %v",
						container, network, kind, name, h.asked(name), err)
				}
			}
		}
	}
}

// sendTo fails if a rule drops the packet. On loopback, a handshake that passes ends within its system call.
func sendTo(network, server string) error {
	conn, err := net.DialTimeout(network, server, time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write([]byte("any datagram"))
	return err
}

// No document promises that dockerd keeps the queries of a container without a gateway.
func TestDockerPassesNoQueryOn(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs; docker network create plain")
	confined := func(name, flags string) {
		h.sh(t, "docker run -d --network jobs --name "+name+" "+flags+webServer)
		h.sh(t, "docker exec "+name+curl+"https://example.org", "site example.org")
		h.wantNoQueryLeaves(t, name)
	}
	confined("usual", "")
	confined("own", "--dns "+netlab.InternetAddr)
	workers := fmt.Sprintf("ps -o uid=,args= --ppid %d | awk '/docker-dns/ {print $1}' | sort -u", h.DaemonPID())
	if users := h.sh(t, workers); users != "65534" {
		t.Errorf("the relays run as %q, want nobody", users)
	}

	h.fails(t, "docker run --rm --network jobs --network plain box true")
	h.fails(t, "docker run --rm --network plain --network jobs box true")
	h.fails(t, "docker network connect plain usual")
	h.wantNoQueryLeaves(t, "usual")
	h.sh(t, "docker run -d --network plain --name bridged"+webServer)
	h.fails(t, "docker network connect jobs bridged", "another driver")

	// As with systemd-resolved. dockerd can ask such a server only from the host.
	netlab.ServeDNS(t, nil, "127.0.0.53:53", netlab.DNSZone(60, h.lookUp))
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.53\n"), 0o644))
	h.sh(t, "docker run --rm --network plain box"+curl+"https://control.example.net", "site control")
	confined("stub", "")
}

func TestDockerRestarts(t *testing.T) {
	h := newHost(t, "docker")
	again := func(flags ...string) {
		netlab.Must(t, h.dockerd.Stop())
		h.startDockerd(t, flags...)
	}
	again("--live-restore")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs; docker run -d --name web --restart always --network jobs -p 8080:80"+webServer)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"mknetd", func() { h.Stop(t); h.Start(t) }},
		{"killed-mknetd", func() { h.Kill(t); h.Start(t) }},
		{"live-restore", func() { again("--live-restore") }},
		{"container", func() { h.sh(t, "docker restart -t 0 web") }},
		{"end-of-live-restore", func() { again() }}, // dockerd forgets the endpoint
		{"dockerd", func() { again() }},
		{"host", func() { // only the files stay
			netlab.Must(t, h.dockerd.Stop())
			h.Stop(t)
			h.sh(t, "mknetd purge --yes")
			h.Start(t)
			h.startDockerd(t)
		}},
	} {
		t.Log("restart:", step.name)
		step.do()
		h.await(t, "docker exec web"+curl+"--fail-early http://web https://example.org", "site example.org")
		h.wantNoQueryLeaves(t, "web")
		h.await(t, "mknetd endpoints web; mknetd endpoints $(docker ps -q)", "8080:80/tcp")
		h.wantUnresolved(t, "web", step.name+".example.net")
		h.await(t, "mknetd flows web", step.name+".example.net")
		h.wantPublished(t, netlab.HostAddr)
		if all := h.List(t); len(all) != 1 {
			t.Fatalf("%d endpoints, want 1", len(all))
		}
	}
	h.sh(t, "docker rm -f web; docker network rm jobs")
	h.wantNothingLeft(t)
}

func TestDockerWithoutMknetd(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs; docker run -d --name web --network jobs -p 8080:80"+webServer)
	h.sh(t, "docker run -d --name left --network jobs"+webServer)
	h.sh(t, "docker network create -d mknet gone; docker run -d --name last --network gone"+webServer)
	h.Stop(t)
	h.sh(t, "(docker network disconnect gone last; docker network rm gone) & docker rm -f web & docker network disconnect jobs left & docker run --network jobs box true || echo refused; wait", "mknet.sock", "refused")
	h.Start(t)
	h.await(t, "echo endpoints: $(mknetd endpoints | tail -n +2 | wc -l)", "endpoints: 0")
	h.sh(t, "docker rm -f left last; docker network rm jobs")
	h.wantNothingLeft(t)
}
