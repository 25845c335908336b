//go:build callers

package engines

import (
	"os"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestDefaultsOfBridgesHold(t *testing.T) {
	const binding = composeBridge + "host_binding_ipv4"
	h := newHost(t, "docker")
	wantLocal := func(options string) {
		t.Helper()
		for _, driver := range []string{"bridge", "mknet"} {
			h.sh(t, "docker network create jobs -d "+driver+options+"; docker run -d --name web --network jobs -p 8080:80"+webServer)
			h.await(t, curl+"http://127.0.0.1:8080", "sibling")
			netlab.MustNotConnect(t, h.Internet, netlab.HostAddr+":8080")
			h.sh(t, "docker rm -f web; docker network rm jobs")
		}
	}
	wantLocal(" -o " + binding + "=127.0.0.1")
	h.fails(t, "docker network create -d mknet -o "+binding+"=localhost typo", binding)

	h.restartDockerd(t, "--default-network-opt", "bridge="+binding+"=127.0.0.1")
	wantLocal("")

	const file = `{"default-network-opts": {"bridge": {
		"` + binding + `": "127.0.0.1", "` + composeBridge + `enable_icc": "false", "com.docker.network.driver.mtu": "1300"}}}`
	netlab.Must(t, os.WriteFile("/etc/docker/daemon.json", []byte(file), 0o644))
	h.restartDockerd(t)
	h.fails(t, "docker network create -d mknet jobs", "default for bridges", "enable_icc")
	const overruled = " -o " + composeBridge + "enable_icc=true"
	wantLocal(overruled)
	h.sh(t, "docker network create -d mknet jobs"+overruled+"; docker run --rm --network jobs box ip link", "mtu 1300")
}
