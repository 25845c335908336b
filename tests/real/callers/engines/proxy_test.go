//go:build callers

package engines

import (
	"context"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
)

func TestShortProxyWithDocker(t *testing.T) { listHoldsBehindAProxy(t, "docker") }
func TestProxyWithPodman(t *testing.T)      { listHoldsBehindAProxy(t, "podman") }

func listHoldsBehindAProxy(t *testing.T, engine string) {
	h := newHost(t, engine, "proxy: far.proxy.test:3128")
	log := h.Dir + "/proxy.log"
	command := h.Internet.Command(context.Background(), "sh", "-ec",
		`printf 'Port 3128\nLogLevel Connect\n' >$0; exec tinyproxy -d -c $0`, h.Dir+"/proxy.conf")
	proxy, err := process.StartReady(log, command, func() error {
		_, err := h.Internet.Try("sh", "-c", "ss -Hltn sport = 3128 | grep -q .")
		return err
	})
	netlab.Must(t, err)
	t.Cleanup(proxy.Kill)

	h.sh(t, `$E network create -d mknet -o allow=example.org jobs
		$E run -d --name app --network jobs -e no_proxy= -e https_proxy=http://far.proxy.test:3128`+webServer)
	h.wantSites(t, "app", "org")
	h.sh(t, "mknetd policy allow app example.net")
	h.wantSites(t, "app", "net org")
	h.sh(t, "mknetd flows app --verdict deny", "example.com")
	seen, err := os.ReadFile(log)
	if err != nil || !strings.Contains(string(seen), "example.org") || strings.Contains(string(seen), "example.com") {
		t.Errorf("the proxy's log must have example.org, and no example.com: %v\n%s", err, seen)
	}
}

func TestProxiesOnTheHostWithDocker(t *testing.T) { hostsProxiesServeAContainer(t, "docker") }
func TestProxiesOnTheHostWithPodman(t *testing.T) { hostsProxiesServeAContainer(t, "podman") }

func hostsProxiesServeAContainer(t *testing.T, engine string) {
	proxy := netlab.At(netlab.HostAddr, sites.HostProxyPort)
	h := newHost(t, engine, "proxy: "+proxy)
	netlab.Must(t, os.Chmod("/dev/shm", 0o777)) // squid gives up root; Prepare has made the directory private
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs
		$E run -d --name app --network jobs -e no_proxy= -e https_proxy=http://`+proxy+webServer)
	for name := range sites.HostProxies {
		t.Run(name, func(t *testing.T) {
			sites.StartHostProxy(t, name)
			h.wantSites(t, "app", "org")
		})
	}
	h.wantSites(t, "app", "") // so the container has not gone directly
}
