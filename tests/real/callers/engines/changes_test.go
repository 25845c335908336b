//go:build callers

package engines

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

func TestChangedListInDocker(t *testing.T) { changedListFollowsNetworks(t, "docker") }
func TestChangedListInPodman(t *testing.T) { changedListFollowsNetworks(t, "podman") }

func changedListFollowsNetworks(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs; $E network create -d mknet -o allow=example.net more
		$E run -d --name app --network jobs`+webServer)
	const get = "$E exec app" + curl + "--fail-early "
	h.sh(t, "mknetd policy allow app example.com; $E network connect more app")
	h.sh(t, get+"https://example.org https://example.net https://example.com")
	h.sh(t, "mknetd policy allow app www.example.com; $E network disconnect more app")
	h.fails(t, get+"https://example.net", unresolved)
	h.fails(t, get+"--connect-to ::"+sites.Address(netlab.IPv4, "example.net")+" https://example.net")

	t.Log("the default route moves to a later link")
	h.sh(t, "$E network connect more app; $E network disconnect jobs app")
	h.sh(t, get+"https://example.net https://example.com https://www.example.com")
	h.fails(t, get+"https://example.org", unresolved)

	t.Log("no network opens a container that the operator has closed")
	h.sh(t, "echo egressDefault: reject | mknetd policy set app -f -; $E network connect jobs app; $E network disconnect more app")
	h.fails(t, get+"https://example.org", unresolved)
	h.sh(t, "mknetd policy remove app;"+get+"https://example.org")
	h.fails(t, get+"https://example.com", unresolved)
}

func TestIDInDocker(t *testing.T) { idIsAName(t, "docker") }
func TestIDInPodman(t *testing.T) { idIsAName(t, "podman") }

func idIsAName(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs; $E network create -d mknet --internal back
		$E create --name a-b box true; $E create --name a.b2 box true
		mknetd policy allow $($E run -d --name a.b --network jobs --network back`+webServer+") example.com")
	id := h.sh(t, "$E ps -q")
	h.sh(t, "$E exec a.b"+curl+"https://example.com; mknetd trace "+id+" example.com:443; mknetd endpoints "+id[:6], "a.b")
	h.await(t, "mknetd flows "+id, "example.com")
	h.sh(t, "$E rm -f a.b; mknetd flows "+id, "example.com")
}
