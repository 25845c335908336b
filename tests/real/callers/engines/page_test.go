//go:build callers

package engines

import (
	"strings"
	"testing"

	"mknet/tests/node/docs"
)

func TestPageWithDocker(t *testing.T) { followPage(t, "docker", 2) }
func TestPageWithPodman(t *testing.T) { followPage(t, "podman", 1) }

// followPage gives the local image the names of the page's images, because a private host has no registry.
func followPage(t *testing.T, engine string, refusals int) {
	h := newHost(t, engine)
	h.sh(t, `for name in fedora busybox node:24; do $E tag box $name; done
		$E import --change 'CMD ["/bin/sleep", "600"]' /opt/image.tar postgres:17`)
	commands := docs.Blocks(t, "../../../../docs/docker.md", "", "sh")
	if engine == "podman" {
		commands, _, _ = strings.Cut(strings.ReplaceAll(commands, "docker ", "podman "), "cat > compose.yaml")
	}
	out := h.sh(t, "cd /opt\n"+commands, "site example.org", "site example.com", "127.0.0.1:8080")
	if got := strings.Count(out, "not on the list"); got != refusals {
		t.Errorf("%d requests were refused, want %d:\n%s", got, refusals, out)
	}
}
