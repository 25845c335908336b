//go:build callers

package engines

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
	"mknet/tests/node/docs"
)

func TestShortListsPageWithDocker(t *testing.T) { followListsPage(t, "docker") }
func TestListsPageWithPodman(t *testing.T)      { followListsPage(t, "podman") }

func followListsPage(t *testing.T, engine string) {
	h := newHost(t, engine)
	commands := h.pageCommands(t, "Learn a list", "Change a list", "Change one container")
	out := h.sh(t, "$E tag box fedora\n"+commands,
		docs.Blocks(t, page, "", "text"), `allow: "example.org, localhost:11434"`)
	for text, want := range map[string]int{"not on the list": 3, "site example.org": 2, "site example.com": 1} {
		if got := strings.Count(out, text); got != want {
			t.Errorf("got %q %d times, want %d:\n%s", text, got, want, out)
		}
	}
	h.awaitNoLists(t)
}

func (h *host) awaitNoLists(t *testing.T) {
	t.Helper()
	h.await(t, `echo "left: [$(find `+h.Dir+` -name '*.override' -o -name '*.list' -o -name '*.listed')]"`, "left: []")
}

// wantSites tries example.com, .net and .org, and wants only those with these endings to answer.
func (h *host) wantSites(t *testing.T, container, endings string) {
	t.Helper()
	// The errors go to stdout, because an engine can cut a line of one stream with the other.
	out, _ := h.try("$E exec " + container + curl + "--stderr - https://example.{com,net,org}")
	if strings.Count(out, "site ")+strings.Count(out, "curl: (") != 3 {
		t.Fatalf("curl has not run: %s", out)
	}
	for _, ending := range []string{"com", "net", "org"} {
		if strings.Contains(out, "site example."+ending) != strings.Contains(endings, ending) {
			t.Fatalf("%s should reach only %q:\n%s", container, endings, out)
		}
	}
}

// serveHostPort returns the port of a server on all addresses of the private host.
func serveHostPort(t *testing.T) string {
	listener, err := net.Listen("tcp", ":0")
	netlab.Must(t, err)
	reply := func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "the host") }
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(reply)}}
	server.Start()
	t.Cleanup(server.Close)
	return fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
}

func TestLastingPolicyInDocker(t *testing.T) { policyLasts(t, "docker") }
func TestLastingPolicyInPodman(t *testing.T) { policyLasts(t, "podman") }

func policyLasts(t *testing.T, engine string) {
	h := newHost(t, engine)
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs; $E network create -d mknet -o allow=example.net more
		$E network create -d mknet open
		$E run -d --name app --restart always --network jobs --network more`+webServer+`
		mknetd policy revoke app example.org`)
	h.Kill(t)
	h.Start(t)
	h.sh(t, "$E restart app")
	h.wantSites(t, "app", "net")
	h.sh(t, `$E network disconnect jobs app; mknetd policy allow app example.com; $E network disconnect more app
		$E network connect more app; $E network connect jobs app`)
	h.wantSites(t, "app", "com net")
	if engine == "podman" {
		h.sh(t, "podman network reload app")
	} else {
		netlab.Must(t, h.dockerd.Stop())
		h.Stop(t)
		h.Start(t)
		h.startDockerd(t)
		h.await(t, "docker exec app"+curl+"https://example.net", "site")
	}
	h.wantSites(t, "app", "com net")

	t.Log("a new container inherits nothing, and stays confined without its last link")
	h.sh(t, "$E rm -f app; $E run -d --name app --network jobs"+webServer)
	h.wantSites(t, "app", "org")
	h.sh(t, "$E network disconnect jobs app")
	h.Kill(t)
	h.Start(t)
	h.sh(t, "$E network connect open app")
	h.wantSites(t, "app", "")
	h.fails(t, "mknetd doctor --check docker", `has left the network "jobs"`, "restart")
	h.sh(t, "$E restart app")
	h.wantSites(t, "app", "com net org")

	t.Log("no change of its networks opens a container that is cut off")
	h.sh(t, "echo egressDefault: reject | mknetd policy set app -f -")
	h.sh(t, "mknetd policy learn --network open", "stays confined")
	h.wantSites(t, "app", "")
	h.sh(t, "$E network connect jobs app; $E restart app")
	h.wantSites(t, "app", "")
	h.sh(t, "$E rm -f app; $E network rm open")
	h.awaitNoLists(t)
}

func TestNetworkListInDocker(t *testing.T) { networkListChanges(t, "docker") }
func TestNetworkListInPodman(t *testing.T) { networkListChanges(t, "podman") }

func networkListChanges(t *testing.T, engine string) {
	h := newHost(t, engine)
	port := serveHostPort(t)
	h.sh(t, `$E network create -d mknet --subnet 10.77.0.0/24 -o allow=example.org -o deny=ads.example.org jobs
		$E network create -d mknet --internal data; $E network create -d mknet open
		mknetd policy allow --network jobs example.com; mknetd policy revoke --network jobs example.org`)
	h.Kill(t)
	h.Start(t)
	h.sh(t, "$E run -d --name db --network data"+webServer)
	h.sh(t, "$E run -d --name app --network data --network jobs"+webServer)
	h.wantSites(t, "app", "com")
	h.refusesFaultyLists(t)
	h.sh(t, "mknetd policy allow --network jobs ads.example.org", "stays closed")
	h.wantUnresolved(t, "app", "ads.example.org")
	h.sh(t, "mknetd policy revoke --network jobs ads.example.org")
	const get = "$E exec app" + curl
	h.sh(t, "mknetd policy allow --network jobs localhost:"+port+";"+get+"localhost:"+port, "the host")
	h.revokeEndsConnections(t, port)
	h.fails(t, get+"localhost:"+port, refused)

	t.Log("audit adds nothing")
	h.sh(t, "mknetd policy audit --network jobs; mknetd policy allow app www.example.com")
	h.wantSites(t, "app", "com net org")
	h.sh(t, "mknetd policy show --network jobs", "# would be denied: example.net\n")
	h.fails(t, "mknetd doctor --check docker", `"jobs" only audits`)
	h.sh(t, "mknetd policy enforce --network jobs")
	h.wantSites(t, "app", "com")

	t.Log("learning opens neither the host nor denied names, and leaves out siblings")
	h.sh(t, "mknetd policy learn --network jobs;"+get+"http://db https://example.net", "sibling", "site example.net")
	h.fails(t, get+"-m 2 http://10.77.0.1:"+port)
	h.wantUnresolved(t, "app", "ads.example.org")
	h.wantSites(t, "db", "")
	h.sh(t, "mknetd policy enforce --network jobs", `allow: "example.com, example.net"`)
	h.wantSites(t, "app", "com net")

	t.Log("a shared network that learns opens no confined container, and remove undoes it")
	h.sh(t, "$E run -d --name proxy --network open"+webServer+"; $E network connect open app")
	h.sh(t, "mknetd policy learn --network open", "app stays confined")
	h.wantSites(t, "app", "com net")
	h.sh(t, "mknetd policy remove --network open; mknetd policy remove --network jobs")
	h.wantSites(t, "proxy", "com net org")
	h.wantSites(t, "app", "org")

	t.Log("a new network of the same name inherits nothing")
	h.sh(t, `mknetd policy allow --network jobs example.com; $E rm -f app; $E network rm jobs
		$E network create -d mknet -o learn=true jobs`)
	if got := h.sh(t, "mknetd policy show --network jobs"); got != "# mode: learn" {
		t.Errorf("the new network has %q", got)
	}
	h.await(t, "cat "+h.Dir+"/mknetd.log", "a removed network had a changed list")
}

// revokeEndsConnections sends endless requests to the internet and to an allowed port of localhost.
func (h *host) revokeEndsConnections(t *testing.T, hostPort string) {
	var far net.Listener
	netlab.Must(t, h.Internet.Enter(func() (err error) {
		far, err = net.Listen("tcp", ":7000") // the kernel accepts for it
		return err
	}))
	defer far.Close()
	h.sh(t, "mknetd policy allow --network jobs example.net:7000")
	const send = `$E exec -d app sh -c '{ echo GET / HTTP/1.1; while echo a: b; do sleep 0.1; done; } |
		nc $0 $1; touch /tmp/ended-$0' `
	h.sh(t, send+"example.net 7000;"+send+"localhost "+hostPort)
	h.await(t, "test $($E exec app netstat -tn | grep -cE ':(7000|"+hostPort+") +ESTABLISHED') = 2", "")
	h.sh(t, "mknetd policy allow --network jobs localhost:1")
	h.sh(t, "mknetd policy revoke --network jobs localhost:1 example.net:7000")
	h.await(t, "$E exec app ls /tmp", "ended-example.net")
	h.sh(t, "$E exec app test ! -e /tmp/ended-localhost; mknetd policy revoke --network jobs localhost:"+hostPort)
	h.await(t, "$E exec app ls /tmp", "ended-localhost")
}

func (h *host) refusesFaultyLists(t *testing.T) {
	for command, words := range map[string]string{
		"allow --network job example.org":       "no network",
		"allow --network jobs 10.77.0.1:80":     "is this host",
		"allow --network jobs example.net -p 1": "-p does not go",
		"revoke --network jobs example.net":     "not in the policy",
		"revoke --network open example.net":     "no list is enforced",
		"set --network jobs -f /dev/null":       "no list",
		"remove --network jobs app":             "not both",
		"learn --network data":                  "is internal",
	} {
		h.fails(t, "mknetd policy "+command, words)
	}
}

func TestExtraHostsOpenOnlyTheEntry(t *testing.T) {
	h := newHost(t, "docker", "names: {keep: 1s}")
	port := serveHostPort(t)
	address := sites.Address(netlab.IPv4, "elsewhere.example")
	h.sh(t, "docker network create -d mknet --subnet 10.77.0.0/24 -o allow=example.org,db.example.org:"+port+" jobs")
	flags := " --network jobs --add-host db.example.org:10.77.0.1 --add-host=example.{org,net}:" + address
	h.sh(t, "docker run --rm"+flags+" box"+curl+"https://example.org", "site example.org")
	h.sh(t, "docker run -d --name app"+flags+webServer)
	h.wantSites(t, "app", "org")
	h.fails(t, "docker exec app"+curl+"-m 2 http://db.example.org:"+port)
	h.sh(t, "mknetd policy allow --network jobs example.net; mknetd policy revoke --network jobs example.org")
	t.Log("the address outlasts its first answer, which has a TTL of 5 s")
	h.await(t, "test $(mknetd flows app --proto dns --name example.net -o json | wc -l) -ge 6", "")
	h.wantSites(t, "app", "net")
}
