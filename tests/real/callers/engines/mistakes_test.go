//go:build callers

package engines

import "testing"

func TestDoctorNamesAForgottenDriver(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, `docker network create -d mknet -o allow=example.org jobs; docker network create plain
		docker network create --config-only -o allow=example.org template; mknetd doctor --check docker`)
	h.sh(t, "docker network create -o allow=example.org one; docker network create -o allow-private= two")
	h.await(t, "! mknetd doctor --check docker", `"one" has a list`)
	h.await(t, "! mknetd doctor --check docker", `"two" has a list`)
}

func TestRangesOfPorts(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs")
	h.fails(t, "docker run --rm --network jobs -p 9000-9299:9000-9299 box true", "at most 128 ports")
	h.sh(t, "docker run -d --network jobs -p 9000-9020:80-100 box httpd -f -h /www; mknetd endpoints", "9000:80/tcp,9001:81/tcp")
	h.await(t, "curl -sS -m 20 http://127.0.0.1:9000", "sibling")
}
