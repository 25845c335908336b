//go:build callers

package engines

import (
	"testing"

	"mknet/tests/lab/netlab"
)

func TestRoutesOfTwoLinksInDocker(t *testing.T) { routesOfTwoLinks(t, "docker") }
func TestRoutesOfTwoLinksInPodman(t *testing.T) { routesOfTwoLinks(t, "podman") }

func routesOfTwoLinks(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs
		$E network create -d mknet proxy
		$E network create -d mknet --ipv6 dual
		$E run -d --name web --network jobs -p 8080:80`+webServer)
	for _, network := range []string{"proxy", "dual"} {
		h.sh(t, "$E network connect "+network+" web")
		h.sh(t, "$E run --rm --network proxy box"+curl+netlab.HostAddr+":8080", "sibling")
	}
	for _, family := range []string{"-4", "-6"} {
		h.sh(t, "$E exec web"+curl+family+" https://example.org", "site example.org")
	}
}
