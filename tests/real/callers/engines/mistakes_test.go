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
