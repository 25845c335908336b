package cli

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// agent is a job that runs one line of bash after another.
type agent struct {
	runner
	t   *testing.T
	in  io.Writer
	out *bufio.Reader
}

func (r runner) startAgent(t *testing.T, flags ...string) agent {
	cmd, in, out := r.begin(t, "echo ready; exec bash 2>&1", append(flags, "--name", "agent")...)
	t.Cleanup(func() {
		in.Close()
		netlab.Must(t, cmd.Wait())
	})
	return agent{r, t, in, bufio.NewReader(out)}
}

// do runs a line, whose output must have these words.
func (a agent) do(line string, words ...string) string {
	a.t.Helper()
	fmt.Fprintf(a.in, "%s\nprintf '\\0'\n", line)
	out, err := a.out.ReadString(0)
	netlab.Must(a.t, err)
	netlab.Contains(a.t, out, words...)
	return strings.TrimSuffix(out, "\x00")
}

// policy runs mknetd policy outside, as the agent's user does.
func (a agent) policy(args string, status int, words ...string) (stdout string) {
	a.t.Helper()
	cmd := exec.CommandContext(within(a.t), a.Daemon, strings.Fields("policy "+args+" --config "+a.Config)...)
	stdout, stderr := wantStatus(a.t, cmd, status)
	netlab.Contains(a.t, stdout+stderr, words...)
	if status != 0 && stdout != "" {
		a.t.Errorf("policy %s has failed, but says %q", args, stdout)
	}
	return stdout
}

// followCure runs the last advice in the file of denials.
func (a agent) followCure(denials string) {
	a.t.Helper()
	parts := strings.Split(denials, "mknetd policy ")
	a.policy(parts[len(parts)-1], 0, "agent changed")
}

func TestRunChangesWhileItRuns(t *testing.T) {
	r := newRunner(t)
	t.Run("denials", r.testDenials)
	t.Run("revoke", r.testRevoke)
	t.Run("revoke ends a connection", r.testRevokeEndsAConnection)
	t.Run("a denied name", r.testDeniedNameStays)
	t.Run("learning", r.testLearnLater)
	t.Run("calls at once", r.testCallsAtOnce)
	t.Run("names of the hosts file", r.testHostsFileLater)
	t.Run("a port of the host", r.testHostPortLater)
	t.Run("refused ports", r.testRefusedPorts)
	t.Run("published ports", r.testPublishLater)
	t.Run("auto", r.testPublishAuto)
	t.Run("only mknetd asks the job", r.testPortsNeedMknetd)
}

func (r runner) testDenials(t *testing.T) {
	a := r.startAgent(t, "--allow", "a.example.com")
	a.do("curl -sS https://a.example.com; cat $MKNET_DENIALS", "this is a.example.com", "no denials")
	a.do("echo > $MKNET_DENIALS || rm -f $MKNET_DENIALS || echo safe", "safe")
	a.followCure(a.do("curl -s https://b.example.com; cat $MKNET_DENIALS", "allow agent b.example.com\n"))
	a.do("curl -sS https://b.example.com", "this is b.example.com")
	a.do(`: < /dev/tcp/a.example.com/22; echo "$(< $MKNET_DENIALS)"`, "allow agent a.example.com:22\n") // without the cured name

	r.Kill(t)
	a.do("curl -s https://c.example.com; cat $MKNET_DENIALS", " a.example.com:22\n", "may be missing")
	r.Start(t)
	a.do("cat $MKNET_DENIALS", "allow agent a.example.com:22 c.example.com\n")
}

func (r runner) testRevoke(t *testing.T) {
	a := r.startAgent(t, "--allow", "a.example.com,b.example.com")
	a.policy("get", 0, "mknetd policy show agent")
	a.policy("revoke agent a.example.com c.example.com", 4, "c.example.com is not in the policy")
	a.policy("revoke agent a.example.com localhost:1", 4, "localhost:1 is not in the list")
	a.policy("allow agent *.example.com", 0)
	a.policy("revoke agent a.example.com", 4, "stays open", "*.example.com")
	a.policy("revoke agent *.example.com", 0, "still allows a.example.com, b.example.com")
	group := netlab.WriteFile(t, `
{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: web}, spec: {egress: [{to: [{domain: "*"}]}]}}
---
{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: web},
 spec: {securityGroupRefs: [{name: web}], endpoints: [{name: agent}]}}`)
	a.policy("apply -f "+group, 0)
	a.policy("revoke agent a.example.com", 4, "SecurityGroup/web allows")
	a.policy("delete -f "+group, 0)

	closes := func(name string) {
		a.do("curl -sS https://"+name, "this is "+name)
		a.policy("revoke agent "+name, 0, "agent changed")
		a.do("curl -sS https://"+name, "Could not resolve")
		a.do("curl -s --connect-to ::"+netlab.InternetAddr+": https://"+name+" || echo closed", "closed")
	}
	closes("a.example.com")
	// Without egressDefault, a policy that loses its last rule would allow all.
	last := "egress: [{to: [{domain: b.example.com}], protocol: tls, ports: [{port: 443}]}]"
	a.policy("set agent -f "+netlab.WriteFile(t, last), 0)
	closes("b.example.com")
}

// Both names have one address, so only the server name tells their connections apart.
func (r runner) testRevokeEndsAConnection(t *testing.T) {
	site := httptest.NewTLSServer(nil) // for its certificate
	site.Close()
	l := listenAt(t, r.Internet, ":8443")
	a := r.startAgent(t, "--allow", "a.example.com:8443/tls,b.example.com:8443/tls")
	var servers []net.Conn
	for i, name := range []string{"a.example.com", "b.example.com"} {
		a.do(fmt.Sprintf("exec %d< <(curl -4 -sSN --http0.9 https://%s:8443 2>&1)", 3+i, name))
		server := tls.Server(acceptAt(t, l), site.TLS)
		fmt.Fprintln(server, "the first line")
		a.do(fmt.Sprint("head -1 <&", 3+i), "the first line")
		servers = append(servers, server)
	}
	a.policy("revoke agent a.example.com:8443/tls", 0)
	for _, server := range servers {
		fmt.Fprintln(server, "the second line")
	}
	a.do("head -1 <&3", "curl: (56)")
	a.do("head -1 <&4", "the second line")
}

func (r runner) testDeniedNameStays(t *testing.T) {
	ide := listenAt(t, nil, "127.0.0.1:4124")
	a := r.startAgent(t, "--allow", "a.example.com,localhost:4124", "--deny", "b.example.com,localhost")
	a.policy("allow agent *.example.com b.example.com", 0, "b.example.com stays closed", "!b.example.com")
	a.do("curl -sS https://b.example.com", "Could not resolve")
	// a.example.com opens the address of both.
	a.do("curl -sS https://a.example.com; "+
		"curl -s --connect-to ::"+netlab.InternetAddr+": https://b.example.com || echo closed",
		"this is a.example.com", "closed")
	a.do("exec 3<> /dev/tcp/127.0.0.1/4124", "refused")
	flows := r.Command("flows", "agent")
	if !regexp.MustCompile(`deny +dns .* b.example.com +endpoint deny\[0\] !b.example.com`).MatchString(flows) {
		t.Errorf("flows does not name the denial:\n%s", flows)
	}

	for _, form := range []string{"yaml", "list"} {
		shown := a.policy("show agent -o "+form, 0, "!b.example.com", "# start", "# operator")
		if strings.Contains(shown, "100::1") {
			t.Errorf("the policy has a made-up rule:\n%s", shown)
		}
		out, _ := r.want(t, 6, "-f", netlab.WriteFile(t, shown), "curl", "-sS", "https://{c,b}.example.com")
		netlab.Contains(t, out, "this is c.example.com")
	}

	shown := netlab.Output(t, r.Daemon, "policy", "show", "agent", "-o", "json", "--config", r.Config)
	out, _ := r.want(t, 6, "-f", netlab.WriteFile(t, shown), "curl", "-sS", "https://{c,b}.example.com")
	netlab.Contains(t, out, "this is c.example.com")
	a.policy("deny agent localhost:4126", 0, "agent changed")

	a.policy("revoke agent --deny b.example.com,localhost", 0, "agent changed")
	a.do("curl -sS https://b.example.com; exec 3<> /dev/tcp/127.0.0.1/4124", "this is b.example.com")
	acceptAt(t, ide)
	a.policy("deny agent localhost:4124", 0, "agent changed")
	a.do("cat <&3", "reset")
}

func (r runner) testLearnLater(t *testing.T) {
	listenAt(t, r.Internet, ":4125")
	a := r.startAgent(t, "--deny", "c.example.com")
	address := netlab.At(netlab.InternetAddr, 4125)
	connect := "(: < /dev/tcp/" + strings.Replace(address, ":", "/", 1) + ") 2>&1 && echo open"
	a.policy("learn agent", 0, "agent changed")
	a.do(connect+"; curl -sS https://a.example.com https://c.example.com",
		"open", "this is a.example.com", "Could not resolve")
	a.policy("show agent -o list", 0, "\na.example.com # learned\n", "\n# "+address+" # opens all servers")
	shown := a.policy("show agent", 0, "egressDefault: audit") + r.Command("flows", "agent")
	if strings.Contains(shown, "*") {
		t.Errorf("no user has written this entry, which would open every site for good:\n%s", shown)
	}
	a.policy("enforce agent", 0, "added to the list:\n  a.example.com\n", "left out "+address)
	a.policy("show agent -o list", 0, "a.example.com  # learning")
	a.do(connect+"; curl -sS https://a.example.com", "refused", "this is a.example.com")
}

func (r runner) testCallsAtOnce(t *testing.T) {
	const calls = 6
	a := r.startAgent(t, "--allow", "old0.test,old1.test,old2.test,old3.test,old4.test,old5.test,localhost:7000-7005")
	var all sync.WaitGroup
	for i := range calls {
		all.Go(func() { a.policy(fmt.Sprintf("revoke agent old%d.test localhost:700%[1]d", i), 0) })
		all.Go(func() { a.policy(fmt.Sprintf("allow agent new%d.test localhost:800%[1]d", i), 0) })
	}
	all.Wait()
	shown, _, _ := strings.Cut(a.policy("show agent -o list", 0), "# ports of")
	for word, want := range map[string]int{"old": 0, "localhost:700": 0, "new": calls, "localhost:800": calls} {
		if strings.Count(shown, word) != want {
			t.Errorf("want %s %d times in\n%s", word, want, shown)
		}
	}
}

func (r runner) testHostsFileLater(t *testing.T) {
	hosts := netlab.WriteFile(t, netlab.InternetAddr+" app.corp.test\n")
	netlab.Must(t, unix.Mount(hosts, "/etc/hosts", "", unix.MS_BIND, ""))
	defer func() { netlab.Must(t, unix.Unmount("/etc/hosts", unix.MNT_DETACH)) }()
	a := r.startAgent(t)
	for _, entry := range []string{"app.corp.test", "*.corp.test"} {
		a.policy("allow agent "+entry, 0, "agent changed")
		a.do("curl -ksS https://app.corp.test", "this is app.corp.test")
		a.policy("revoke agent "+entry, 0)
		a.do("curl -ksS https://app.corp.test", "Could not resolve")
	}
}
