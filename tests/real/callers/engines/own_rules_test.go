//go:build callers

package engines

import (
	"testing"

	"mknet/tests/lab/netlab"
)

func TestPortsObeyTheOperator(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, `docker network create -d mknet -o allow=example.org jobs; docker network create -d mknet more`)
	h.runEcho(t, "old", "--stop-timeout 0 --network jobs"+echoPorts("8080", "127.0.0.1:8081"))

	t.Run("rules", func(t *testing.T) {
		const rules = `iptables -t nat $op PREROUTING -p tcp --dport 8080 -j RETURN
			iptables $op INPUT ! -i lo -p tcp --dport 8080 -j REJECT
			iptables $op INPUT ! -i lo -d 127.0.0.0/8 -j REJECT`
		h.sh(t, "op=-A; "+rules)
		defer h.sh(t, "op=-D; "+rules)
		h.await(t, "iptables -t nat -S PREROUTING | tail -1", "MKNET_PORTS")
		netlab.MustNotConnect(t, h.Internet, netlab.HostAddr+":8080")
		h.await(t, "iptables -t nat -S MKNET_PORTS", "! -d 127.0.0.0/8")
		wantEcho(t, nil, "127.0.0.1", 8080)
		wantEcho(t, nil, "127.0.0.1", 8081)
	})
	t.Run("iptables false", func(t *testing.T) {
		const setting = `"iptables": false`
		h.restartDockerd(t, "--live-restore")
		h.sh(t, "docker start old")
		h.restartDockerd(t, "--live-restore", "--pidfile", "/run/other.pid", "--iptables=false")
		h.await(t, "mknetd doctor || true", `container "old": dockerd's setting `+setting)
		h.sh(t, "docker network connect more old")
		h.fails(t, "docker restart old", setting, "-p 127.0.0.1:8080")
		netlab.MustNotConnect(t, h.Internet, netlab.HostAddr+":8080")

		h.fails(t, "docker run --name new --network jobs -p 8082:80 box true", setting, "-p 127.0.0.1:8082:80/tcp")
		h.fails(t, "docker start new", setting)
		h.sh(t, "docker run -d --network jobs -p 127.0.0.1:8082:80/tcp"+webServer)
		h.await(t, curl+"http://127.0.0.1:8082", "sibling")
	})
}
