package cli

import (
	"bufio"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// runner is a node whose internet has the sites a.example.com and b.example.com at one address.
type runner struct{ *node.Node }

func newRunner(t *testing.T, config ...string) runner {
	n := node.NewDual(t, config...)
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(60, func(name string) []string {
		if !strings.HasSuffix(strings.TrimSuffix(name, "."), ".example.com") {
			return nil
		}
		return []string{netlab.InternetAddr, netlab.SiteAddr6}
	}))
	site := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, "this is", r.Host) }))
	site.Config.ErrorLog = log.New(io.Discard, "", 0) // the policy resets some handshakes
	site.Listener.Close()
	var err error
	n.Internet.Do(t, func() { site.Listener, err = net.Listen("tcp", "[::]:443") })
	netlab.Must(t, err)
	site.StartTLS()
	t.Cleanup(site.Close)
	netlab.Must(t, os.WriteFile(n.Dir+"/site.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: site.Certificate().Raw}), 0o644))
	netlab.Must(t, os.Chmod(n.Dir, 0o755)) // like /run, so that only the socket's own mode guards it
	n.StartNames(t)
	return runner{n}
}

func (r runner) command(t *testing.T, args ...string) *exec.Cmd {
	// A job can outlive several waits of its test, such as a restart of mknetd.
	ctx, cancel := context.WithTimeout(context.Background(), 3*node.Patience)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, r.Daemon, append([]string{"run", "--config", r.Config}, args...)...)
	cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH"), "GORACE=" + os.Getenv("GORACE"), "CURL_CA_BUNDLE=" + r.Dir + "/site.crt"}
	return cmd
}

// want runs mknetd run, and returns its output and its messages.
func (r runner) want(t *testing.T, status int, args ...string) (stdout, stderr string) {
	t.Helper()
	return wantStatus(t, r.command(t, args...), status)
}

func wantStatus(t *testing.T, cmd *exec.Cmd, status int) (stdout, stderr string) {
	t.Helper()
	var out, messages strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &messages
	// sudo removes GORACE, so a race report is among the messages.
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != status || strings.Contains(messages.String(), "DATA RACE") {
		t.Errorf("%q: %v, want status %d\n%s%s", cmd.Args[4:], err, status, &out, &messages)
	}
	return out.String(), messages.String()
}

// begin starts a script, and returns when it has printed a line.
func (r runner) begin(t *testing.T, script string, flags ...string) (*exec.Cmd, io.WriteCloser, io.Reader) {
	t.Helper()
	cmd := r.command(t, append(flags, "sh", "-c", script)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	in, err := cmd.StdinPipe()
	netlab.Must(t, err)
	pipe, err := cmd.StdoutPipe()
	netlab.Must(t, err)
	netlab.Must(t, cmd.Start())
	out := bufio.NewReader(pipe)
	_, err = out.ReadString('\n')
	netlab.Must(t, err)
	return cmd, in, out
}

// rest returns the output when the last process that has it has ended.
func rest(t *testing.T, out io.Reader) string {
	text, err := io.ReadAll(out)
	netlab.Must(t, err)
	return string(text)
}

func TestRunConfinesTheNetwork(t *testing.T) {
	suite.Quick(t)
	r := newRunner(t, "resolver: {search: [corp.test, lan.test]}")
	const refused, unresolved, reset = 7, 6, 35 // statuses of curl
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		curl := []string{"--allow", "a.example.com", "--", "curl", "-sS", f.Pick("-4", "-6")}
		out, messages := r.want(t, 0, append(curl, "https://a.example.com")...)
		if out != "this is a.example.com\n" || messages != "" {
			t.Errorf("the allowed site: output %q, messages %q", out, messages)
		}
		_, messages = r.want(t, reset, append(curl, "--connect-to", "::a.example.com:", "https://b.example.com")...)
		netlab.Contains(t, messages, "mknetd: denied", "b.example.com")
		netlab.MustConnect(t, nil, netlab.ServeTCP(t, nil, netlab.At(f.Host, 8080)))
		open := netlab.WriteFile(t, "egress: [{protocol: all}]")
		r.want(t, 0, "-f", open, "curl", "-ksS", "https://"+netlab.At(f.Internet, 443))
		r.want(t, 0, "-f", open, "sh", "-c", "! timeout 0.5 bash -c ': </dev/tcp/"+f.Host+"/8080'")
	})
	t.Run("without names", func(t *testing.T) {
		_, messages := r.want(t, refused, "sh", "-c", "curl https://b.example.com; curl https://"+netlab.InternetAddr)
		_, denied, _ := strings.Cut(messages, "mknetd: denied")
		netlab.Contains(t, denied, "b.example.com", netlab.InternetAddr)
	})
	t.Run("learn", func(t *testing.T) {
		netlab.ServeTCP(t, r.Internet, netlab.InternetAddr+":5432")
		netlab.ServeTCP(t, r.Internet, netlab.At(netlab.SiteAddr6, 5432))
		job := "curl -sS https://b.example.com && bash -c ': </dev/tcp/db.example.com/5432'"
		policy, messages := r.want(t, 0, "--learn", "sh", "-c", job)
		netlab.Contains(t, messages, "this is b.example.com")
		netlab.Contains(t, policy, "egressDefault: reject", "protocol: tls", `"b.example.com"`, `"db.example.com"`)
		file := netlab.WriteFile(t, policy)
		r.want(t, 0, "-f", file, "sh", "-c", job)
		r.want(t, unresolved, "-f", file, "curl", "https://a.example.com")
	})
	testRunReport(t, r)
	t.Run("more names while it runs, and a restart of mknetd", func(t *testing.T) {
		cmd, in, out := r.begin(t, "echo ready; read go; curl -sS https://b.example.com", "--name", "job")
		if got := r.Command("policy", "show", "job"); !strings.Contains(got, "egressDefault: reject") || strings.Contains(got, "domain") {
			t.Errorf("the policy without --allow is\n%s", got)
		}
		_, messages := r.want(t, 125, "--name", "job", "true")
		netlab.Contains(t, messages, "a running command has this name")
		r.Kill(t)
		r.Start(t)
		netlab.Contains(t, r.Command("policy", "allow", "job", "b.example.com"), "changed")
		in.Close()
		netlab.Contains(t, rest(t, out), "this is b.example.com")
		netlab.Must(t, cmd.Wait())
	})
	if left := r.List(t); len(left) > 0 {
		t.Errorf("endpoints are left: %v", left)
	}
}

func TestRunTakesPrivilegesAway(t *testing.T) {
	r := newRunner(t, "socketGroup: daemon")
	netlab.Must(t, os.MkdirAll("/run/nscd", 0o755))
	defer os.RemoveAll("/run/nscd")
	netlab.Must(t, os.WriteFile("/run/nscd/socket", nil, 0o666))
	out, _ := r.want(t, 0, "sh", "-c", "id; grep -E '^(Cap|NoNew)' /proc/self/status; grep ^hosts /etc/nsswitch.conf; echo /run/nscd/* /proc/self/fd/* $HOME")
	netlab.Contains(t, out, "uid=65534", "CapPrm:\t0000000000000000", "CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "hosts: files dns", "/run/nscd/* ", "fd/3 /nonexistent")
	ask := []string{"curl", "-sS", "--unix-socket", r.Socket, "http://mknetd/v1/endpoints"}
	netlab.Run(t, "setpriv", append([]string{"--reuid=1", "--regid=65534", "--groups=1"}, ask...)...) // the control
	r.want(t, 7, append([]string{"--user", "daemon:65534"}, ask...)...)

	sudo := r.command(t, "sh", "-c", "id; echo $USER")
	sudo.Env = append(sudo.Env, "SUDO_UID=4321", "SUDO_GID=4322", "SUDO_USER=far")
	out, _ = wantStatus(t, sudo, 0)
	netlab.Contains(t, out, "uid=4321 gid=4322", "far")

	for _, c := range []struct {
		status int
		words  string
		args   []string
	}{
		{125, "could change its own policy", []string{"--user", "root", "true"}},
		{125, "socketGroup", []string{"--user", "daemon", "true"}},
		{125, "not in /etc/passwd", []string{"--user", "4294967295", "true"}},
		{125, "cannot name a path", []string{"--allow", "example.org/path", "true"}},
		{125, "unknown flag", []string{"--alow", "example.org", "true"}},
		{125, "name a command", nil},
		{125, "is not configured", []string{"--pool", "none", "true"}},
		{126, "permission denied", []string{"/etc/passwd"}},
		{127, "not found", []string{"no-such-command"}},
	} {
		_, messages := r.want(t, c.status, c.args...)
		netlab.Contains(t, messages, c.words)
	}
}

func TestRunPassesOnAndEnds(t *testing.T) {
	r := newRunner(t)
	t.Run("arguments, input and status", func(t *testing.T) {
		cmd := r.command(t, "sh", "-c", `cat; echo "$1"; cat <&3; sleep 600 & exit 42`, "sh", "--user $(x) 'y'")
		file, err := os.Open(netlab.WriteFile(t, "third"))
		netlab.Must(t, err)
		defer file.Close()
		cmd.Stdin, cmd.ExtraFiles = strings.NewReader("in\n"), []*os.File{file}
		if out, _ := wantStatus(t, cmd, 42); out != "in\n--user $(x) 'y'\nthird" {
			t.Errorf("output %q", out)
		}
	})
	t.Run("signal", func(t *testing.T) {
		cmd, _, out := r.begin(t, "trap 'echo caught; exit 3' TERM; echo ready; sleep 600 & wait")
		netlab.Must(t, cmd.Process.Signal(unix.SIGTERM))
		if text := rest(t, out); text != "caught\n" || cmd.Wait() == nil || cmd.ProcessState.ExitCode() != 3 {
			t.Errorf("output %q, %v", text, cmd.ProcessState)
		}
	})
	t.Run("terminal", func(t *testing.T) {
		term := newTerminal(t)
		// Perl is a part of every Debian.
		cmd := r.command(t, "perl", "-e", `$|=1; $c="x"; print -t STDIN, ioctl(STDIN, 0x5412, $c) ? " typed" : " $!", "\n"; sleep 600`)
		cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = term.device, term.device, term.device, &syscall.SysProcAttr{Setsid: true, Setctty: true}
		netlab.Must(t, cmd.Start())
		term.await(t, "1 Operation not permitted")
		term.press(t, "\x03")
		if err := cmd.Wait(); cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != unix.SIGINT {
			t.Errorf("after Ctrl-C: %v", err)
		}
	})
	if left := r.List(t); len(left) > 0 {
		t.Errorf("endpoints are left: %v", left)
	}
	for _, daemon := range []string{"running", "stopped"} {
		t.Run("killed while mknetd is "+daemon, func(t *testing.T) {
			cmd, _, out := r.begin(t, "setsid sleep 600 & echo ready; wait")
			if daemon == "stopped" {
				r.Stop(t)
			}
			netlab.Must(t, cmd.Process.Kill())
			rest(t, out)
			if err := cmd.Wait(); err == nil {
				t.Error("it has ended well")
			}
			if daemon == "stopped" {
				r.Start(t)
			}
			r.WaitEmpty(t)
			if slices.ContainsFunc(strings.Fields(netlab.Run(t, "ip", "-br", "link")), func(s string) bool { return strings.HasPrefix(s, "lxc") }) {
				t.Error("its link is left")
			}
		})
	}
}
