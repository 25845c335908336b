//go:build callers

package engines

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// recipeImages makes the page's images from the local one, because a private host has no registry.
// Debian's nginx gets the layout of the official image.
const recipeImages = `
cd /opt/image
cp $(which nginx) bin/
cp -L --parents $(ldd bin/nginx | grep -o '/[^ ]*') .
mkdir -p etc/nginx/conf.d var/{lib,log}/nginx run
printf '%s\n' root:x:0:0::/tmp:/bin/sh nobody:x:65534:65534::/: >etc/passwd
echo nogroup:x:65534: >etc/group
echo 'daemon off; events {} http { include conf.d/*.conf; }' >etc/nginx/nginx.conf
tar -c . | $E import --change 'ENV PATH=/bin' --change 'ENV CURL_HOME=/etc' --change 'CMD ["nginx"]' - nginx
for name in fedora busybox node:26; do $E tag nginx $name; done
`

func hostForRecipes(t *testing.T, engine string) *host {
	h := newHost(t, engine)
	h.sh(t, recipeImages)
	return h
}

// followListRecipe is for a recipe that allows example.org, and also tries example.com.
func (h *host) followListRecipe(t *testing.T, commands string) {
	t.Helper()
	out := h.sh(t, commands, "site example.org")
	colours := strings.NewReplacer("\x1b[91m", "", "\x1b[0m", "") // Docker puts them around each piece of stderr
	netlab.Contains(t, colours.Replace(out), "Could not resolve host: example.com")
	if h.asked("example.com") {
		t.Errorf("the query for example.com has left the host:\n%s", out)
	}
}

func TestRecipeOfTheProxy(t *testing.T) {
	h := hostForRecipes(t, "docker")
	h.sh(t, h.pageCommands(t, "A shared reverse proxy"), "this is the shop", "this is the wiki")
	const shop = "docker run --rm --network container:shop-app-1 fedora" + curl
	h.followListRecipe(t, shop+"https://example.org; ! "+shop+"https://example.com")
	fromOutside := h.Internet.Run(t, "curl", "-sS", "-H", "Host: shop.example.net", netlab.At(netlab.HostAddr, 8080))
	netlab.Contains(t, fromOutside, "this is the shop")
	h.sh(t, "docker exec proxy"+curl+"https://acme.example.net", "site acme.example.net")
	h.sh(t, "docker exec wiki-app-1"+curl+"http://shop", "this is the shop")
	h.fails(t, "docker exec wiki-app-1"+curl+"https://example.org", unresolved)

	t.Log("a confined app cannot use the proxy as its way out")
	h.sh(t, "docker exec wiki-app-1"+curl+"--proxy proxy:80 -i http://relay.example.com", "404")
	if h.asked("relay.example.com") {
		t.Error("the proxy has looked up a name of the app's choice")
	}

	t.Log("the tools of the page's last section find no ports")
	if ports := h.sh(t, "docker inspect -f '{{len .NetworkSettings.Ports}}' proxy"); ports != "0" {
		t.Errorf("docker inspect shows %s ports, so the page is outdated", ports)
	}
}

func TestRecipeOfTheDevContainer(t *testing.T) {
	cli := netlab.Program(t, "devcontainer/node_modules/.bin/devcontainer")
	t.Setenv("PATH", filepath.Dir(cli)+":"+os.Getenv("PATH"))
	h := hostForRecipes(t, "docker")
	h.followListRecipe(t, "export HOME=/opt TMPDIR=/opt\n"+h.pageCommands(t, "A Dev Container"))
	h.await(t, "mknetd flows dev", "example.com")
	h.fails(t, "docker exec dev touch /workspaces/project/.devcontainer/devcontainer.json", "Read-only")
}

func TestRecipeOfTheBuildWithDocker(t *testing.T) { buildRecipe(t, "docker") }
func TestRecipeOfTheBuildWithPodman(t *testing.T) { buildRecipe(t, "podman") }

func buildRecipe(t *testing.T, engine string) {
	h := hostForRecipes(t, engine)
	h.followListRecipe(t, h.pageCommands(t, "A confined build"))
	h.sh(t, "$E image inspect app; $E network rm build")
	h.wantNothingLeft(t)
}

func TestPodmanGivesNoRawPackets(t *testing.T) {
	h := newHost(t, "podman")
	h.sh(t, "podman network create -d mknet jobs")
	h.fails(t, "podman run --rm --network jobs box ping -c 1 127.0.0.1", "permission denied")
}

func TestDockerWithoutRawPackets(t *testing.T) {
	const run = "docker run --rm --network jobs "
	h := newHost(t, "docker")
	h.sh(t, "docker network create -d mknet -o allow=example.org jobs")
	h.sh(t, run+"box ping -c 1 127.0.0.1", "1 packets received")
	h.fails(t, run+"--cap-drop NET_RAW box ping -c 1 127.0.0.1", "permission denied")
	h.sh(t, run+"--cap-drop NET_RAW box"+curl+"https://example.org", "site example.org")
}
