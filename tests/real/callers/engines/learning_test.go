//go:build callers

package engines

import (
	"fmt"
	"strings"
	"testing"
)

func TestShortThreeTiersByThePage(t *testing.T) {
	h := newHost(t, "docker")
	commands := h.pageCommands(t, "Learn the lists of a project")
	const upElsewhere = "mkdir -p src; (cd src; docker compose up -d; cd /; docker compose -f /opt/shop/compose.yaml up -d)\n"
	commands = strings.ReplaceAll(commands, "mknetd policy enforce", upElsewhere+"mknetd policy enforce")
	h.sh(t, "$E tag box node:26; $E tag box nginx; $E tag box postgres:17\n"+strings.ReplaceAll(commands, "docker compose down", ": "),
		"example.org: used by shop-backend-1; also opens for shop-web-1", "the database reaches no site")
	const compose = "cd /opt/shop; docker compose "
	wantLearned := func(sites string) {
		t.Helper()
		h.wantSites(t, "shop-backend-1", sites)
		h.wantSites(t, "shop-db-1", "")
	}
	h.sh(t, `cd /opt/shop; started() { docker inspect -f '{{.State.StartedAt}}' shop-{web,backend,db}-1; }
		before=$(started); `+upElsewhere+`test "$before" = "$(started)"; docker exec shop-backend-1 getent hosts db`)
	wantLearned("org")
	h.sh(t, "cat /opt/shop/public.allowlist; test ! -s /opt/shop/private.allowlist", "example.org")

	t.Log("the file follows each change")
	h.sh(t, `cd /opt/shop; echo '# ours' >>public.allowlist; mknetd policy allow --network shop_public example.net
		mknetd policy revoke --network shop_public example.org; cat public.allowlist`, "# example.org\n# ours\nexample.net")
	h.sh(t, compose+"down -t 0; "+compose+"up -d")
	wantLearned("net")

	t.Log("no command undoes an edit of the file")
	h.sh(t, `cd /opt/shop; echo example.com >public.allowlist; mknetd policy enforce --network shop_public`, "differs")
	h.sh(t, `cd /opt/shop; test "$(cat public.allowlist)" = example.com
		mknetd policy set --network shop_public -f public.allowlist`)
	wantLearned("com")
	h.sh(t, `mknetd policy allow --network shop_public example.net`, "NOT updated")
	h.sh(t, "mknetd policy show --network shop_public >/opt/shop/public.allowlist; "+compose+"down -t 0; "+compose+"up -d")
	wantLearned("com net")

	t.Log("a lost file opens nothing")
	h.sh(t, compose+"down -t 0; rm *.allowlist")
	h.fails(t, compose+"up -d", "the file is missing")
	h.sh(t, `sed -i 's/{list:/{learn: "true", list:/' /opt/shop/compose.yaml; `+compose+"up -d")
	wantLearned("com net")
	h.sh(t, "mknetd policy show --network shop_public", "an earlier network with the same name")
	h.sh(t, compose+"down -t 0")
}

func TestLearningOpensLeastInDocker(t *testing.T) { learningOpensLeast(t, "docker") }
func TestLearningOpensLeastInPodman(t *testing.T) { learningOpensLeast(t, "podman") }

// The names of the networks and the order of enforce must not decide.
func learningOpensLeast(t *testing.T, engine string) {
	h := newHost(t, engine)
	for i, names := range [][2]string{{"net1", "net2"}, {"net4", "net3"}} {
		h.sh(t, fmt.Sprintf(`outer=%s inner=%s
			for n in $outer $inner; do $E network create -d mknet -o learn=true $n; done
			$E run -d --name db --network $inner`+webServer+`
			$E run -d --name app --network $inner --network $outer`+webServer+`
			$E run -d --name web --network $outer`+webServer+`
			$E exec web`+curl+`--retry 9 --retry-all-errors http://app
			$E exec app`+curl+`http://db https://example.org
			$E run --rm --name once --network $outer box`+curl+`https://example.net`, names[0], names[1]))
		h.sh(t, "$E stop -t 0 db") // it still counts
		h.sh(t, "mknetd policy show --network "+names[0],
			"example.org: used by app; also opens for web", "example.net: used by once; also opens for app, web")
		h.sh(t, "mknetd policy enforce --network "+names[i]+"; mknetd policy enforce --network "+names[1-i])
		h.sh(t, "$E start db")
		h.wantSites(t, "app", "net org")
		h.wantSites(t, "db", "")
		h.sh(t, "$E rm -f db app web")
	}
}

func TestEnforcedNetworkComesBackInDocker(t *testing.T) { enforcedNetworkComesBack(t, "docker") }
func TestEnforcedNetworkComesBackInPodman(t *testing.T) { enforcedNetworkComesBack(t, "podman") }

func enforcedNetworkComesBack(t *testing.T, engine string) {
	h := newHost(t, engine)
	downAndUp := func(options string) {
		t.Helper()
		h.sh(t, "$E rm -f app || :; $E network rm jobs || :; $E network create -d mknet "+options+" jobs\n"+
			"$E run -d --name app --network jobs"+webServer)
	}
	downAndUp("-o learn=true")
	h.sh(t, "$E exec app"+curl+"https://example.org; mknetd policy enforce --network jobs")
	for options, sites := range map[string]string{
		"-o learn=true": "org", "-o audit=true": "", "": "",
	} {
		h.Kill(t)
		h.Start(t)
		downAndUp(options)
		h.wantSites(t, "app", sites)
	}
	h.sh(t, "mknetd policy remove --network jobs")
	downAndUp("")
	h.wantSites(t, "app", "com net org")

	t.Log("root writes the file neither elsewhere, nor for a user who could not")
	const file = "-o learn=true -o list=/opt/project/jobs.allowlist"
	h.sh(t, "mkdir /opt/project")
	downAndUp(file)
	h.sh(t, "$E exec app"+curl+"https://example.net; cd /opt; mknetd policy enforce --network jobs", "NOT updated")
	h.fails(t, "cd /opt/project; SUDO_UID=1000 SUDO_GID=1000 mknetd policy enforce --network jobs", "permission denied")
	h.fails(t, "ls /opt/project/*")
	h.sh(t, `cd /opt/project; chown 1000 .; SUDO_UID=1000 SUDO_GID=1000 mknetd policy enforce --network jobs
		stat -c 'owner %u' jobs.allowlist; echo example.com >>jobs.allowlist`, "owner 1000")
	downAndUp(file)
	h.wantSites(t, "app", "com net")

	t.Log("a network with a list in its options ends the memory")
	downAndUp("-o allow=example.org")
	downAndUp("-o learn=true")
	h.wantSites(t, "app", "com net org")
}

func TestHostGatewayOfDocker(t *testing.T) { hostGatewayWorks(t, "docker") }
func TestHostGatewayOfPodman(t *testing.T) { hostGatewayWorks(t, "podman") }

func hostGatewayWorks(t *testing.T, engine string) {
	h := newHost(t, engine)
	ports := []string{serveHostPort(t), serveHostPort(t)}
	h.sh(t, `$E network create -d mknet --ipv6 -o learn=true jobs
		$E run -d --name app --network jobs --add-host host.docker.internal:host-gateway`+webServer)
	const get = "$E exec app" + curl + "-m 2 http://host.docker.internal:"
	for _, port := range ports { // the second is learned while the first is open
		h.fails(t, get+port)
		h.sh(t, "mknetd policy show --network jobs", "# localhost:"+port+" # opens a server",
			"localhost:"+port+": used by app")
		h.sh(t, "mknetd policy allow --network jobs localhost:"+port+";"+get+port, "the host")
	}
	h.sh(t, "mknetd policy enforce --network jobs; $E restart app;"+get+ports[0], "the host")
	h.Kill(t)
	h.Start(t)
	h.sh(t, "mknetd policy revoke --network jobs localhost:"+ports[0])
	h.fails(t, get+ports[0])
	h.sh(t, get+ports[1], "the host")
}
