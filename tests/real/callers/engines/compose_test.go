//go:build callers

package engines

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// The server ownDNS gives each name the address ownAnswer.
const ownDNS, ownAnswer = "203.0.113.253", "203.0.113.254"

func (c composeCase) file() string {
	const box = "image: box, stop_grace_period: 0s"
	networks := fmt.Sprintf("default: {driver: DRIVER, driver_opts: {%s}, %s}", c.options, c.network)
	attachments := "default: {" + c.attachment + "}"
	if c.second != "" {
		networks += ", second: {" + c.second + "}"
		attachments += ", second: {" + c.secondAttachment + "}"
	}
	services := fmt.Sprintf("app: {%s, command: httpd -f -h /www, networks: {%s}, %s}", box, attachments, c.service)
	if c.peer != "" {
		services += fmt.Sprintf(", peer: {%s, command: sleep 600, %s}", box, c.peer)
	}
	return fmt.Sprintf("name: p\nservices: {%s}\nnetworks: {%s}\n", services, networks)
}

func (c composeCase) run(t *testing.T, h *host, driver string) {
	const compose = "docker compose -f /opt/compose.yaml "
	const app = `app() { docker exec p-app-1 "$@"; }; `
	fill := strings.NewReplacer("DRIVER", driver).Replace
	netlab.Must(t, os.WriteFile("/opt/compose.yaml", []byte(fill(c.file())), 0o600))
	defer h.sh(t, compose+"down")
	if driver == "mknet" && c.refused != "" {
		h.fails(t, compose+"up -d", c.refused)
		return
	}
	h.sh(t, compose+"up -d")
	h.await(t, app+"app netstat -ltn", ":80")
	h.sh(t, app+fill(c.script), c.want...)
	if c.onlyMknet != "" {
		if out, err := h.try(app + c.onlyMknet); (err == nil) != (driver == "mknet") {
			t.Errorf("%s: got %v:\n%s", c.onlyMknet, err, out)
		}
	}
	if driver == "mknet" && c.reported != "" {
		h.fails(t, "mknetd doctor --check docker", "p-app-1", c.reported)
		h.sh(t, "grep 'no effect' "+h.Dir+"/mknetd.log", c.reported)
	} else if driver == "mknet" {
		h.sh(t, "mknetd doctor --check docker")
	}
}

// TestComposeSettings proves the page's "Other network settings", with a bridge as its control.
func TestComposeSettings(t *testing.T) {
	h := newHost(t, "docker")
	netlab.ServeDNS(t, h.Internet, ownDNS+":53", netlab.DNSZone(60, func(string) []string { return []string{ownAnswer} }))
	for _, driver := range []string{"mknet", "bridge"} {
		h.sh(t, "docker network create -d "+driver+" outer-"+driver)
		for _, c := range composeCases {
			if driver == "mknet" || !c.noControl {
				t.Run(driver+"/"+c.name, func(t *testing.T) { c.run(t, h, driver) })
			}
		}
	}
}

func TestPodmanSettings(t *testing.T) {
	h := newHost(t, "podman")
	for _, c := range []struct{ network, container, script, want, refused, reported string }{
		{network: "-o mtu=1300", container: ":interface_name=lan0", script: "ip link show lan0", want: "mtu 1300"},
		{network: "-o com.docker.network.driver.mtu=1300", script: "ip link", want: "mtu 1300"},
		{network: "-o isolate=false -o no_default_route=0 -o mode=managed", script: "curl -sS https://example.net"},
		{network: "-o metric=50", container: " --network other", script: "ip route get 203.0.113.1", want: "10.150.1.1"},
		{network: "-o metric=150", container: " --network other", script: "ip route get 203.0.113.1", want: "10.150.2.1"},
		{network: "--internal", container: " --network other", script: "ip route get 203.0.113.1", want: "10.150.2.1"},
		{container: " --network podman", script: "curl -sS https://example.net"},
		{container: " --sysctl net.ipv4.conf.eth0.log_martians=1", script: "sysctl net.ipv4.conf.eth0.log_martians", want: "= 1"},
		{container: " --add-host a.example:203.0.113.88", script: "getent ahostsv4 a.example", want: "203.0.113.88"},
		{container: " --dns-search example.org", script: "cat /etc/resolv.conf", want: "example.org"},
		{network: "-o isolate=true", refused: "give the network a list"},
		{network: "-o no_default_route=true", refused: "higher metric"},
		{container: ":host_interface_name=mine", refused: "names the host's link"},
		{network: "--interface-name mine", reported: "--interface-name"},
		{container: " --dns " + ownDNS, reported: "resolver.nameservers"},
	} {
		for _, driver := range []string{"mknet", "bridge"} {
			t.Run(driver+"/"+c.network+c.container, func(t *testing.T) {
				defer h.sh(t, "podman rm -fat 0; podman network prune -f")
				start := fmt.Sprintf(`podman network create -d %s --subnet 10.150.1.0/24 %s mine
					podman network create -d %[1]s --subnet 10.150.2.0/24 other
					podman run -d --name app --network mine%[3]s box sleep 600`, driver, c.network, c.container)
				if driver == "mknet" && c.refused != "" {
					h.fails(t, start, c.refused)
					return
				}
				h.sh(t, start)
				h.sh(t, "podman exec app sh -c '"+c.script+"'", c.want)
				if driver == "mknet" && c.reported != "" {
					h.fails(t, "mknetd doctor --check docker", c.reported)
				} else {
					h.sh(t, "mknetd doctor --check docker")
				}
			})
		}
	}

	h.sh(t, `podman network create -d mknet -o allow=example.org jobs
		podman run -d --network jobs --add-host example.net:203.0.113.88 box sleep 600; mknetd doctor --check docker
		podman network update --dns-add `+ownDNS+` jobs
		podman run -d --network jobs --add-host example.org:203.0.113.88 box sleep 600`)
	h.fails(t, "mknetd doctor --check docker", "the host's /etc/hosts", "--dns-add")
}
