package hostnames

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// clients are scripts that fetch from the URL $1 with their default settings, and print "hello".
// $0 is the mirror's folder.
var clients = map[string]string{
	"curl":         `curl -fsS $1/hello`,
	"curl --http2": `curl -fsS --http2 $1/hello`,
	"wget":         `wget -qO- $1/hello`,
	"git":          `git clone -q $1/repo.git .; cat hello`,
	"Python":       `python3 -c 'import sys, urllib.request as r; print(r.urlopen(sys.argv[1]).read())' $1/hello`,
	"Node":         `node -e 'fetch(process.argv[1]).then(r => r.text()).then(console.log)' $1/hello`,
	"Go":           `GOFLAGS= GOPROXY=$1 GONOSUMDB='*' GOMODCACHE=$PWD go list -m -versions example.test/a`,
	"npm":          `npm view --fetch-retries 0 --registry $1 package description`,
	"pip":          `$0/venv/bin/pip index versions --retries 0 --trusted-host ${1#*//} -i $1/simple hello`,
	"Java":         `java -cp $0 Get $1/hello`,
	"apt": `mkdir -p lists/partial none; echo "deb [trusted=yes] $1/debian ./" >sources.list
		echo "Dir::Etc \"$PWD\"; Dir::Etc::Parts none; Dir::State::Lists \"$PWD/lists\"; Dir::State::Status \"/dev/null\";
			Dir::Cache \"$PWD\"; Acquire::Retries 0;" >conf
		APT_CONFIG=conf apt-get update -q; cat lists/*Packages`,
}

const mirrorScript = `cd $0; echo hello >hello; mkdir -p debian example.test/a/@v simple/hello
	touch simple/hello/hello-1.0.tar.gz
	echo '{"name": "package", "dist-tags": {"latest": "1.0.0"},
		"versions": {"1.0.0": {"name": "package", "version": "1.0.0", "description": "hello"}}}' >package
	printf 'Package: hello\nVersion: 1\nArchitecture: all\n' >debian/Packages
	echo v1.0.0-hello >example.test/a/@v/list; echo 'module example.test/a' >example.test/a/@v/v1.0.0-hello.mod
	echo '{"Version": "v1.0.0-hello"}' >example.test/a/@v/v1.0.0-hello.info
	git init -q; git add hello; git -c user.name=a -c user.email=a@a.test commit -qm a
	git clone -q --bare . repo.git; git -C repo.git update-server-info
	echo 'import java.net.http.*; class Get { public static void main(String[] a) throws Exception {
		var builder = HttpRequest.newBuilder(java.net.URI.create(a[0]));
		if (System.getProperty("http.proxyHost") != null) builder.header("Proxy-Authorization", "Basic dXNlcjpzZWNyZXQ=");
		System.out.println(HttpClient.newHttpClient().send(builder.build(), HttpResponse.BodyHandlers.ofString()).body());
		} }' >Get.java`

// buildClients has no time limit of its own, because a busy machine exceeds that of netlab.Shell.
func buildClients(t *testing.T, mirror string) {
	build := exec.CommandContext(t.Context(), "sh", "-ec", "javac $0/Get.java; python3 -m venv $0/venv", mirror)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the clients: %v\n%s", err, out)
	}
}

// newMirror returns a lab whose web server has the files for all clients, and their folder.
func newMirror(t *testing.T, config ...string) (*lab, string) {
	suite.Needs(t, "curl", "wget", "git", "python3", "node", "npm", "javac", "apt-get")
	l := &lab{CDN: sites.New(t, config...)}
	sites.UseDNS(t)
	dir := t.TempDir()
	netlab.Shell(t, mirrorScript, dir)
	server := &http.Server{Handler: http.FileServer(http.Dir(dir))}
	listener := sites.Listen(t, l.Internet, 80)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() { server.Close(); serving.Wait() })
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasSuffix(strings.ToLower(name), "_proxy") {
			t.Setenv(name, "")
		}
	}
	return l, dir
}

func (b *box) fetch(t *testing.T, client, mirror, url string) (string, error) {
	return b.Try("sh", "-ec", "cd $2; export HOME=$2; "+clients[client], mirror, url, t.TempDir())
}

func (b *box) fetches(t *testing.T, client, mirror, url string) {
	t.Helper()
	if out, err := b.fetch(t, client, mirror, url); err != nil || !strings.Contains(out, "hello") {
		t.Errorf("%s from %s: %q, %v", client, url, out, err)
	}
}

func TestRealClientsWorkOnPort80(t *testing.T) {
	l, mirror := newMirror(t)
	buildClients(t, mirror)
	b := l.boot(t, "veth", "box", "ok.test:80")
	for client := range clients {
		b.fetches(t, client, mirror, "http://ok.test")
	}
}

// The SRV record of deb.ok.test leads to cdn.ok.test.
func TestWiderListsKeepAptWorking(t *testing.T) {
	l, mirror := newMirror(t)
	const url = "http://deb.ok.test"
	for i, list := range []string{"deb.ok.test:80", "*.ok.test:80", "*:80", "*.ok.test:80/tcp"} {
		l.boot(t, "veth", fmt.Sprint("box", i), "ok.test "+list).fetches(t, "apt", mirror, url)
	}
	learner := l.boot(t, "veth", "learner", "ok.test")
	learner.policy(t, "learn")
	learner.fetches(t, "apt", mirror, url)
	learner.policy(t, "enforce")
	list := netlab.Run(t, l.Daemon, "policy", "show", "learner", "--config", l.Config)
	l.boot(t, "veth", "first-use", list).fetches(t, "apt", mirror, url)
}

// A VM that is restored onto a new endpoint reaches nothing until its cache asks again.
func TestClientsCacheForAtMost30Seconds(t *testing.T) {
	l := newLab(t)
	conn := l.boot(t, "veth", "box", "ok.test:80 alias-of.ok.test:80").Dial(t, "udp", node.DNSServer)
	netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
	replies, err := netlab.AskDNS(conn, netlab.DNSQuery("alias-of.ok.test", dns.TypeA))
	if err != nil || len(replies[0].Answers) != 2 {
		t.Fatalf("%v, %v; want a CNAME and an address", replies, err)
	}
	for _, answer := range replies[0].Answers {
		if answer.Header.TTL != 30 {
			t.Errorf("%v has the TTL %d, want 30", answer.Header.Type, answer.Header.TTL)
		}
	}
}
