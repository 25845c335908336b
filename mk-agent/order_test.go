package main

import (
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// leaveUnsentData closes a connection in the child whose peer never reads.
func leaveUnsentData(t *testing.T, child *netlab.Namespace) {
	child.Run(t, "sh", "-ec", "ip link set lo up; cd /proc/sys/net/ipv4; "+
		"echo 4096 4096 4096 > tcp_rmem; echo 4096 1000000 1000000 > tcp_wmem")
	var l net.Listener
	var conn net.Conn
	var err error
	child.Do(t, func() { l, err = net.Listen("tcp", "127.0.0.1:0") })
	netlab.Must(t, err)
	t.Cleanup(func() { netlab.Must(t, l.Close()) })
	child.Do(t, func() { conn, err = net.Dial("tcp", l.Addr().String()) })
	netlab.Must(t, err)
	_, err = conn.Write(make([]byte, 50_000))
	netlab.Must(t, err)
	netlab.Must(t, conn.Close())
}

// The host may stop the machine as soon as it has the status. So the agent first ends the leftover processes, which
// closes their connections, and then waits for the data.
func TestStatusComesAfterLeftoversAndTheirData(t *testing.T) {
	child := netlab.New(t)
	dir := t.TempDir()
	leaveUnsentData(t, child)
	client := session.Client{Token: session.NewToken()}
	client.Identity.Sandbox = endpoint.Sandbox{ID: "s", Generation: "1"}
	client.Identity.Endpoint = endpoint.NewGeneration()
	netlab.Must(t, session.CreateTokenFile(dir+"/token", client.Token))
	netlab.Must(t, os.WriteFile(dir+"/id", []byte(`{"sandboxID":"s","sandboxGeneration":"1"}`), 0o400))
	const script = `setsid sh -c "trap 'echo leftover ends >&2; exit' TERM; sleep 600 & echo; wait" & wait`
	cmd := exec.CommandContext(t.Context(), "nsenter", "--net="+child.Path(), netlab.Program(t, "mk-agent"), "run",
		"--listen", "unix://"+dir+"/s", "--identity", dir+"/id", "--token", dir+"/token", "--resolv-conf", "none",
		"--", "sh", "-c", script)
	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.StdoutPipe()
	netlab.Must(t, err)
	netlab.Must(t, cmd.Start())
	s, err := open(t, dir, client)
	netlab.Must(t, err)
	_, err = out.Read(make([]byte, 1))
	netlab.Must(t, err)
	netlab.Must(t, s.Close())
	netlab.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	err = cmd.Wait()
	want := regexp.MustCompile(`(?s)leftover ends.*peers have not taken the last data.*command ended`)
	if !want.MatchString(log.String()) {
		t.Errorf("%v; want %q in the log:\n%s", err, want, &log)
	}
}
