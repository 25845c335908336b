//go:build callers

package engines

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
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
for name in fedora busybox node:24; do $E tag nginx $name; done
`

// recipe returns the commands of one section of the page.
func recipe(t *testing.T, heading string) string {
	page, err := os.ReadFile("../../../../docs/docker-recipes.md")
	netlab.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return "cd /opt\n" + docs.Blocks(t, netlab.WriteFile(t, section), "", "sh")
}

func hostForRecipes(t *testing.T, engine string) *host {
	h := newHost(t, engine)
	h.sh(t, recipeImages)
	return h
}

// followListRecipe is for a recipe that allows example.org, and also tries example.com.
func (h *host) followListRecipe(t *testing.T, commands string) string {
	t.Helper()
	out := h.sh(t, commands, "site example.org")
	colours := strings.NewReplacer("\x1b[91m", "", "\x1b[0m", "") // Docker puts them around each piece of stderr
	netlab.Contains(t, colours.Replace(out), "Could not resolve host: example.com")
	if h.asked("example.com") {
		t.Errorf("the query for example.com has left the host:\n%s", out)
	}
	return out
}

func TestRecipeOfTheProxy(t *testing.T) {
	h := hostForRecipes(t, "docker")
	out := h.followListRecipe(t, recipe(t, "A shared reverse proxy"))
	netlab.Contains(t, out, "this is the shop", "this is the wiki")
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
	h.followListRecipe(t, "export HOME=/opt TMPDIR=/opt\n"+recipe(t, "A Dev Container"))
	h.await(t, "mknetd flows dev", "example.com")
	h.fails(t, "docker exec dev touch /workspaces/project/.devcontainer/devcontainer.json", "Read-only")
}

func TestRecipeOfTheBuildWithDocker(t *testing.T) { buildRecipe(t, "docker") }
func TestRecipeOfTheBuildWithPodman(t *testing.T) { buildRecipe(t, "podman") }

func buildRecipe(t *testing.T, engine string) {
	h := hostForRecipes(t, engine)
	h.followListRecipe(t, strings.ReplaceAll(recipe(t, "A confined build"), "docker ", engine+" "))
	h.sh(t, "$E image inspect app; $E network rm build")
	h.wantNothingLeft(t)
}

func TestPodmanGivesNoRawPackets(t *testing.T) {
	h := newHost(t, "podman")
	h.sh(t, "podman network create -d mknet jobs")
	h.fails(t, "podman run --rm --network jobs box ping -c 1 127.0.0.1", "permission denied")
}

func TestRecipeWithoutRawPackets(t *testing.T) {
	h := hostForRecipes(t, "docker")
	out := h.sh(t, recipe(t, "No raw packets"), "1 packets received", "permission denied", "site example.org")
	if got := strings.Count(out, "permission denied"); got != 1 {
		t.Errorf("%d raw sockets were refused, want 1:\n%s", got, out)
	}
}
