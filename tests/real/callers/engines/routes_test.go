//go:build callers

package engines

import (
	"strings"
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

func TestEqualLinksInDocker(t *testing.T) { equalLinks(t, "docker") }
func TestEqualLinksInPodman(t *testing.T) { equalLinks(t, "podman") }

// If the link with the default routes goes, one link must get both routes and the ports.
func equalLinks(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `for name in first second third; do $E network create -d mknet --ipv6 -o allow=example.org $name; done
		$E network create -d mknet ipv4`)
	// A link that comes back can take its old name. So the oldest link is not the first by name.
	shuffle := func(t *testing.T, container string) {
		steps := []string{"connect second", "connect third", "disconnect second", "connect second", "disconnect first"}
		for _, step := range steps {
			h.sh(t, "$E network "+step+" "+container)
		}
	}

	t.Run("UDP replies leave by the link of the ports", func(t *testing.T) {
		h.runEcho(t, "echo", "--network first"+echoPorts("8007"))
		shuffle(t, "echo")
		wantEcho(t, h.Internet, netlab.HostAddr, 8007)
		wantEcho(t, h.Internet, netlab.HostAddr6, 8007)
		oldest := h.sh(t, "$E inspect -f '{{.NetworkSettings.Networks.third.IPAddress}}' echo")
		h.sh(t, "$E exec echo ip route get 203.0.113.1", "src "+strings.TrimSpace(oldest)) // it has moved only once
	})
	t.Run("both families leave by the link of the queries", func(t *testing.T) {
		h.sh(t, "$E run -d --name app --network first"+webServer)
		h.sh(t, "$E network connect ipv4 app")
		shuffle(t, "app")
		for _, family := range []string{"-4", "-6"} {
			h.sh(t, "$E exec app"+curl+family+" https://example.org", "site example.org")
		}
	})
	h.CheckRecords(t)
}
