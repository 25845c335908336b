//go:build callers

package engines

import (
	"os"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

func TestOlderDockerIsRefused(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs")
	netlab.Must(t, h.dockerd.Stop())
	t.Setenv("PATH", filepath.Dir(netlab.Program(t, "engines/old/dockerd"))+":"+os.Getenv("PATH"))
	h.startDockerd(t)
	netlab.Must(t, Import("docker"))
	h.fails(t, "docker network create -d mknet -o allow=example.org more", "this is Docker 26.", "Docker 28 or newer")
	h.fails(t, "docker run --rm --network jobs box true", "this is Docker 26.")
}

func TestNamesOfTheHostInDocker(t *testing.T) { namesOfTheHost(t, "docker", "name=jobs,driver-opt=") }
func TestNamesOfTheHostInPodman(t *testing.T) { namesOfTheHost(t, "podman", "jobs:") }

func namesOfTheHost(t *testing.T, engine, withOption string) {
	h := newHost(t, engine)
	sites.Serve(t, nil, 8443, nil)
	const cure = "allow=localhost:8443"
	h.sh(t, "$E network create -d mknet --subnet 172.25.0.0/28 -o "+cure+",localhost jobs")
	h.sh(t, "$E run -d --name job --network jobs --add-host host.docker.internal:127.0.0.1"+webServer)
	h.sh(t, "$E exec job"+curl+"https://host.docker.internal:8443", "site host.docker.internal")
	for _, name := range []string{"host.docker.internal", "http://Host.Containers.Internal", netlab.HostAddr, "[" + netlab.HostAddr6 + "]", "172.25.0.1"} {
		h.fails(t, "$E network create -d mknet -o 'allow="+name+":8443' wrong", cure)
		h.fails(t, "mknetd policy allow job '"+name+":8443'", cure)
	}
	h.fails(t, "$E network create -d mknet --subnet 172.26.0.0/24 -o allow-private=172.26.0.1:8443 wrong", cure)
	h.fails(t, "$E run --rm --network "+withOption+"allow=host.docker.internal:8443 box true", cure)
	h.sh(t, "mknetd policy allow job localhost:8443", "unchanged")
	h.sh(t, "mknetd policy allow job 127.0.0.1:8443", "unchanged")
	h.sh(t, "mknetd policy allow job example.org 2>&1 | (! grep 'stays closed')")
}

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
	h.sh(t, "docker run -d --network jobs -p 9000-9020:80-100 box httpd -f -h /www; mknetd endpoints", "9000:80/tcp,9001:81/tcp")
	h.await(t, "curl -sS -m 20 http://127.0.0.1:9000", "sibling")
}
