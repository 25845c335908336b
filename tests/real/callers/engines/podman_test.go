//go:build callers

package engines

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// podmanWithWeb has the container web on the network jobs, which allows example.org.
func podmanWithWeb(t *testing.T, networkFlags string) *host {
	h := newHost(t, "podman")
	h.sh(t, "podman network create -d mknet -o allow=example.org "+networkFlags+` jobs
		podman run -d --name web --stop-timeout 0 --network jobs --network-alias Shop -p 8080:80 box httpd -f -h /www`)
	return h
}

// webIsConfined checks the container of podmanWithWeb.
func (h *host) webIsConfined(t *testing.T) {
	t.Helper()
	h.await(t, "curl -sS -m 20 http://127.0.0.1:8080", "sibling")
	h.sh(t, `podman exec web sh -c 'curl -sS https://a.leak.example https://`+sites.Address(netlab.IPv4, "far.")+`
		curl -sS http://shop https://example.org'`, "(6)", "(7)", "sibling", "site example.org")
	if h.asked("a.leak.example") || h.asked("shop") {
		t.Error("a forbidden query has left the host")
	}
}

func TestShortPodman(t *testing.T) {
	h := podmanWithWeb(t, "")
	h.webIsConfined(t)
	h.sh(t, "podman run --rm --network jobs box curl -sS http://web https://example.org", "sibling", "site example.org")
	h.await(t, "mknetd flows web", "a.leak.example")
	h.sh(t, "mknetd endpoints web", "8080")
	h.sh(t, "podman rm -f web; podman network rm jobs")
	h.WaitEmpty(t)
	h.fails(t, "iptables-save | grep 8080")
}

func TestPodmanRestarts(t *testing.T) {
	h := podmanWithWeb(t, "")
	for _, command := range []string{"podman restart web", "podman stop web; podman start web", "podman network reload web", "podman network disconnect jobs web; podman network connect --alias shop jobs web"} {
		t.Log(command)
		h.sh(t, command)
		h.webIsConfined(t)
	}
	h.Kill(t)
	h.fails(t, "podman run --rm --network jobs box true", "mknetd does not answer")
	h.Start(t)
	h.webIsConfined(t)

	for end, begin := range map[string]string{"stop web": "start web", "network disconnect jobs web": "network connect --alias shop jobs web"} {
		t.Log("while mknetd is down:", end)
		h.Stop(t)
		h.sh(t, "podman "+end)
		h.Start(t)
		h.WaitEmpty(t)
		h.sh(t, "podman "+begin)
		h.webIsConfined(t)
	}
}

func TestPodmanDualStack(t *testing.T) {
	h := podmanWithWeb(t, "--ipv6")
	h.webIsConfined(t)
	h.sh(t, "podman run --rm --network jobs box curl -6sS http://web https://example.org", "sibling", "site example.org for "+netlab.HostAddr6)
	h.fails(t, "podman exec web curl -sS https://["+sites.Address(netlab.IPv6, "far.")+"]", "(7)")
	for _, addr := range []string{netlab.HostAddr, netlab.HostAddr6} {
		h.Internet.Run(t, "curl", "-fsS", "-m", "20", "http://"+netlab.At(addr, 8080))
	}
}

func TestPodmanNetworks(t *testing.T) {
	h := podmanWithWeb(t, "")
	h.sh(t, `podman network create -d mknet --internal --subnet 10.77.0.0/24 back; podman network create -d mknet open
		podman run -d --name db --network back --ip 10.77.0.9 --mac-address 02:00:00:00:00:09 box httpd -f -h /www
		podman run -d --name other --network open box httpd -f -h /www
		podman exec db ip addr`, "10.77.0.9", "02:00:00:00:00:09")
	h.webIsConfined(t)
	h.await(t, "podman exec db curl -sS http://localhost; podman exec other curl -sS http://localhost", "sibling")
	h.sh(t, "podman run --rm --network jobs,back box curl -sS --fail-early http://db http://web https://example.org")
	h.sh(t, "podman run --rm --network open box curl -sS --fail-early http://other https://example.net")
	h.fails(t, "podman exec web curl -sS http://db http://10.77.0.9", "(6)", "(7)")
	h.fails(t, "podman exec db curl -sS https://example.org", "(6)")

	t.Log("names follow the containers, and an added entry stays")
	h.sh(t, "mknetd policy allow web example.com; podman network connect jobs db")
	h.sh(t, "podman exec web curl -sS --fail-early http://db https://example.com")
	h.sh(t, "podman network disconnect jobs db")
	h.fails(t, "podman exec web curl -sS http://db", "(6)")
	h.sh(t, "podman exec db curl -sS http://db")
	h.CheckRecords(t)
}

func TestPodmanPortsAndPods(t *testing.T) {
	h := podmanWithWeb(t, "")
	h.fails(t, "podman run --rm --network jobs -p 8080:80 box true", "8080")
	h.webIsConfined(t)
	h.sh(t, "podman run -d --name range --network jobs -p 127.0.0.1:9000-9002:79-81 -p 9000:53/udp -p 80 box httpd -f -h /www")
	h.await(t, "curl -sS http://127.0.0.1:9001", "sibling")
	h.sh(t, "curl -sS http://127.0.0.1:$(podman port range 80 | sed -n s/^0.0.0.0://p)", "sibling")
	netlab.MustNotConnect(t, h.Internet, netlab.HostAddr+":9001")

	sites.Serve(t, nil, 5432, nil)
	h.sh(t, `podman network create -d mknet -o allow=localhost:5432 local
		podman run --rm --network local box curl -sS https://localhost:5432`, "site localhost")

	h.sh(t, `podman pod create --name team --network jobs --infra-image box --infra-command '/bin/sleep 600'
		podman run --rm --pod team box curl -sS https://example.net https://example.org`, "(6)", "site example.org")
	h.sh(t, "mknetd endpoints team; podman pod rm -ft 0 team")
}

func TestPodmanSendsNoQueryAround(t *testing.T) {
	h := podmanWithWeb(t, "")
	netlab.ServeDNS(t, nil, "127.0.0.53:53", netlab.DNSZone(60, h.lookUp))
	h.sh(t, "echo nameserver 127.0.0.53 >/etc/resolv.conf")
	for _, flags := range []string{"", "--dns " + netlab.InternetAddr} {
		h.sh(t, "podman run --rm --network jobs "+flags+` box sh -c 'nslookup a.leak.example; nslookup a.leak.example `+netlab.InternetAddr+`
			curl -sS https://example.org'`, "NXDOMAIN", "site example.org")
	}
	if h.asked("a.leak.example") {
		t.Error("a forbidden query has reached a server")
	}
}

func TestPodmanRefusesWrongNetworks(t *testing.T) {
	h := newHost(t, "podman")
	h.sh(t, "podman network create --subnet 10.77.0.0/24 plain; podman network create -d mknet --subnet 10.78.0.0/24 jobs")
	for flags, want := range map[string]string{
		"-o alow=example.org":            "alow",
		"-o allow=example..org":          "example..org",
		"--subnet 10.91.0.0/25":          "pool",
		"--subnet 10.77.0.0/16":          "plain",
		"--subnet 10.78.0.0/25":          "jobs",
		"--subnet 198.51.100.0/24":       "route",
		"--ipam-driver dhcp":             "--ipam-driver",
		"--route 192.0.2.0/24,10.79.0.1": "--route",
		"--dns 192.0.2.53":               "--dns",
	} {
		h.fails(t, "podman network create -d mknet "+flags+" wrong", want)
	}
}

func TestPodmanBuildIsConfined(t *testing.T) {
	h := newHost(t, "podman")
	h.sh(t, `podman network create -d mknet -o allow=example.org jobs; mkdir /opt/build; cd /opt/build
		printf '%s\n' 'FROM box' 'RUN curl -sS https://a.leak.example https://example.org' >Containerfile
		podman build --network jobs .`, "(6)", "site example.org")
	h.WaitEmpty(t)
}

// A loss of power leaves the files on disk, but no process, no namespace and nothing in /run.
func TestPodmanAfterLossOfPower(t *testing.T) {
	h := podmanWithWeb(t, "")
	h.Kill(t)
	h.sh(t, `set -- $(podman inspect -f '{{.State.ConmonPid}} {{.NetworkSettings.SandboxKey}} {{.Id}}' web)
		kill -9 $1; runc delete -f $3; umount $2; rm -r $2 /run/libpod /run/containers /dev/shm/*; nft flush ruleset`)
	h.Start(t)
	h.sh(t, "podman start web")
	h.webIsConfined(t)
	if all := h.List(t); len(all) != 1 {
		t.Errorf("mknetd has %d endpoints, want 1", len(all))
	}
}
