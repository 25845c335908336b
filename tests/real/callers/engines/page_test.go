//go:build callers

package engines

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
)

const (
	page          = "../../../../docs/docker.md"
	referencePage = "../../../../docs/reference/docker.md"
)

// pageCommands returns the commands between each of these headings and the next one, for the host's engine.
// A heading may be in the guide or in its reference.
func (h *host) pageCommands(t *testing.T, headings ...string) string {
	t.Helper()
	guide, err := os.ReadFile(page)
	netlab.Must(t, err)
	reference, err := os.ReadFile(referencePage)
	netlab.Must(t, err)
	script := "cd /opt\n"
	for _, heading := range headings {
		_, section, _ := strings.Cut(string(guide)+string(reference), "## "+heading+"\n")
		section, _, _ = strings.Cut(section, "\n##")
		commands := docs.Blocks(t, netlab.WriteFile(t, section), "", "sh")
		if commands == "" {
			t.Fatalf("%s and %s have no commands below the heading %q", page, referencePage, heading)
		}
		script += commands
	}
	return strings.ReplaceAll(script, "docker ", h.engine+" ")
}

func TestPageWithDocker(t *testing.T) { followPage(t, "docker") }
func TestPageWithPodman(t *testing.T) { followPage(t, "podman") }

// followPage gives the local image the names of the page's images, because a private host has no registry.
func followPage(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `for name in fedora busybox node:26; do $E tag box $name; done
		$E import --change 'CMD ["/bin/sleep", "600"]' /opt/image.tar postgres:17`)
	h.sh(t, h.pageCommands(t, "Confine a container"), "site example.org", "not on the list")
	h.sh(t, h.pageCommands(t, "Publish a port"), "127.0.0.1:8080")
	if engine == "docker" {
		h.sh(t, h.pageCommands(t, "Compose"), "site example.org", "not on the list", "site example.com")
	}
}
