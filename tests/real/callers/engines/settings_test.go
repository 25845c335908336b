//go:build callers

package engines

import (
	"fmt"
	"testing"

	"mknet/tests/lab/netlab"
)

// hostWithSettings runs the container "app". Its network "high" must have the default routes.
func hostWithSettings(t *testing.T) *host {
	h := newHost(t, "docker")
	h.sh(t, `docker network create plain
		docker network create -d mknet --ipv6 -o allow=example.org low
		docker network create -d mknet --ipv6 -o com.docker.network.driver.mtu=1300 high
		docker run -d --name app --restart always --stop-timeout 0 --add-host example.org=203.0.113.88 -p 8080:80 \
			--network low --network name=high,gw-priority=1,driver-opt=com.docker.network.endpoint.ifname=eth0 box \
			sh -c '(curl -sS -w "%{remote_ip}" https://example.org; ip link show eth0
				ip route get 203.0.113.1; ip -6 route get 2001:db8:77::1) >/www/first 2>&1
				httpd -f -h /www'`)
	return h
}

// settingsActedAtOnce reads what the first commands of app have seen.
func (h *host) settingsActedAtOnce(t *testing.T) {
	t.Helper()
	h.await(t, "docker exec app netstat -ltn", ":80")
	const first = "curl -sS -m 20 http://127.0.0.1:8080/first"
	h.sh(t, first, "site example.org", "203.0.113.88", "mtu 1300")
	if links := h.sh(t, first+" | grep -o 'dev [a-z0-9]*'"); links != "dev eth0\ndev eth0" {
		t.Errorf("the default routes use %q, want eth0 in both families", links)
	}
}

func TestShortSettings(t *testing.T) {
	h := hostWithSettings(t)
	h.settingsActedAtOnce(t)
	h.fails(t, "docker run --rm --network low --network plain box true", `"plain" of another driver`)
}

// dockerd joins the networks in the order of a Go map, and answers no call while it starts.
func TestSettingsHoldAtEachStart(t *testing.T) {
	h := hostWithSettings(t)
	h.sh(t, `docker network create -d mknet --internal inner
		docker run -d --name proxy --restart always --stop-timeout 0 -p 8081:80 --network inner --network high --network plain`+webServer)
	for i := range 8 {
		if i%4 == 0 {
			netlab.Must(t, h.dockerd.Stop())
			h.startDockerd(t)
		} else {
			h.sh(t, "docker restart app proxy")
		}
		h.settingsActedAtOnce(t)
		h.await(t, "docker exec proxy netstat -ltn", ":80")
		h.sh(t, "curl -sS -m 20 http://127.0.0.1:8081; docker exec proxy curl -sS --fail-early http://app https://example.net")
		h.fails(t, "docker run --rm --network low --network plain box true", `"plain" of another driver`)
	}
	h.fails(t, "grep 'dockerd does not list' "+h.Dir+"/mknetd.log")
}

func TestDefaultRouteFollowsConnect(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, `for i in 1 2 3; do docker network create -d mknet --subnet 10.150.$i.0/24 -o allow=example.org,203.0.113.7:443 n$i; done
		docker run -d --name app --network n1 -p 8080:80`+webServer+`
		docker run -d --name sidecar --network container:app box sleep 600
		docker exec app sh -c 'echo 203.0.113.88 example.org >>/etc/hosts'`)
	for _, step := range []struct {
		command string
		network int
	}{
		{"connect --gw-priority 5 n2", 2}, {"connect --gw-priority 9 n3", 3}, {"disconnect n3", 2}, {"disconnect n2", 1},
	} {
		h.sh(t, "docker network "+step.command+" app")
		h.await(t, "docker exec app ip route get 203.0.113.1", fmt.Sprintf("via 10.150.%d.1", step.network))
		h.await(t, "curl -sS -m 20 http://127.0.0.1:8080", "sibling")
		h.sh(t, "docker exec app curl -sS -m 20 --interface 10.150.1.2 https://203.0.113.7", "site")
		h.fails(t, "docker exec app curl -sS https://example.org", "(7)") // its own /etc/hosts opens nothing
		h.fails(t, "mknetd endpoints sidecar")
	}
	h.CheckRecords(t)
}

func TestSettingsWithOtherDirectories(t *testing.T) {
	h := newHost(t, "docker")
	netlab.Must(t, h.dockerd.Stop())
	h.startDockerd(t, "--data-root", "/var/lib/docker/moved", "--exec-root", "/run/moved")
	netlab.Must(t, Import("docker"))
	h.sh(t, `id=$(docker network create -d mknet -o allow=example.org jobs)
		docker run -d --name app --network ${id:0:12} --add-host example.org=203.0.113.88`+webServer)
	h.sh(t, "docker exec app curl -sS -w '%{remote_ip}' https://example.org", "203.0.113.88")
	h.sh(t, "mknetd doctor --check docker; mknetd policy show --network jobs", "example.org")
}

// Release 0.5 has started such a container.
func TestWrongSettingStopsOnlyANewContainer(t *testing.T) {
	h := newHost(t, "docker")
	const connect = "docker network connect --driver-opt com.docker.network.endpoint.ifname=a-name-that-is-too-long two app"
	h.sh(t, `docker network create -d mknet one; docker network create -d mknet two
		docker run -d --name app --network one`+webServer)
	h.fails(t, connect, "choose another name")
	h.sh(t, "docker stop -t 0 app; "+connect+"; docker start app; docker exec app ip link", "mk0", "mk1")
	h.fails(t, "mknetd doctor --check docker", `"app": interface_name has no effect`)
}
