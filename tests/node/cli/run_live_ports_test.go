package cli

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// listenAt listens in a namespace, or for nil on the host.
func listenAt(t *testing.T, ns *netlab.Namespace, address string) (l net.Listener) {
	netlab.Must(t, ns.Enter(func() (err error) {
		l, err = net.Listen("tcp", address)
		return err
	}))
	t.Cleanup(func() { l.Close() })
	return l
}

func acceptAt(t *testing.T, l net.Listener) net.Conn {
	netlab.Must(t, l.(*net.TCPListener).SetDeadline(time.Now().Add(node.Patience)))
	c, err := l.Accept()
	netlab.Must(t, err)
	t.Cleanup(func() { c.Close() })
	netlab.Must(t, c.SetDeadline(time.Now().Add(node.Patience)))
	return c
}

func (r runner) testHostPortLater(t *testing.T) {
	ide := listenAt(t, nil, "127.0.0.1:4123")
	a := r.startAgent(t)
	const connect = "exec 3<> /dev/tcp/127.0.0.1/4123"
	a.followCure(a.do(connect+"; cat $MKNET_DENIALS", "refused", "allow agent localhost:4123\n"))
	a.policy("allow agent 127.0.0.1:4123", 0, "unchanged")
	shown := a.policy("show agent", 0, "# ports of localhost: localhost:4123\n")
	a.policy("set agent -f "+netlab.WriteFile(t, shown), 0, "unchanged", "stay open")
	a.do(connect)
	server := acceptAt(t, ide)
	fmt.Fprintln(server, "hello")
	a.do("head -1 <&3", "hello")

	a.policy("revoke agent localhost:4123", 0, "agent changed")
	a.do("cat <&3; "+connect, "reset", "refused")
	if _, err := io.ReadAll(server); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the server has read %v", err)
	}
	a.policy("allow agent localhost:4123", 0, "agent changed")
	a.do(connect)
	acceptAt(t, ide).Close()

	a.policy("allow agent localhost:53/udp", 2)
	a.policy("allow agent "+netlab.HostAddr+":4123", 2, "allow localhost:PORT")
	pod := r.AddPod(t, "pod", netlab.New(t)).Address.String()
	a.policy("allow "+pod+" localhost:4123", 2, "only for a job")
	a.policy("allow "+pod+" -p 80", 2, "takes no ports here")
}

func (r runner) testRefusedPorts(t *testing.T) {
	for _, address := range []string{"127.0.0.1:4001", ":4002", ":4003"} {
		listenAt(t, nil, address)
	}
	// The command's own server at port 4003 is only late, and the host has none at 4004.
	_, messages := r.want(t, 0, "--learn", "bash", "-c", `for to in 127.0.0.1/{4001,4003,4004} ::1/4002; do
		: < /dev/tcp/$to; done; busybox httpd -p 4003; : < /dev/tcp/127.0.0.1/4003`)
	netlab.Contains(t, messages, "--allow localhost:4001,localhost:4002\n")
	_, messages = r.want(t, 7, "curl", "-s", "localhost:4004")
	netlab.Contains(t, messages, "--allow localhost:4004\n")
}

func (r runner) testPublishLater(t *testing.T) {
	listenAt(t, nil, "[::1]:3001")
	a := r.startAgent(t)
	a.do("busybox httpd -p 127.0.0.1:80 -h /etc")
	a.policy("allow agent localhost:80", 4, "the command itself uses")
	a.policy("allow agent a.example.com -p 3000:80,3001:80", 4, "choose another port")
	a.policy("allow agent -p 1100-1355,1400-1655,1700-1955,2000-2255,2300", 4, "1024 open ports")
	wantText(t, a.policy("show agent", 0), "egressDefault: reject")
	netlab.MustNotConnect(t, nil, "127.0.0.1:3000")
	netlab.MustNotConnect(t, nil, "127.0.0.1:3001")

	a.policy("allow agent -p 3000:80 -p 1100-1355", 0, "agent changed")
	a.policy("show agent", 0, "-p 3000:80", "-p 1355")
	netlab.Contains(t, netlab.Run(t, "curl", "-sS", "--noproxy", "*", "127.0.0.1:3000/nsswitch.conf"), "files dns")
	a.policy("revoke agent -p 3000:80", 0, "agent changed")
	netlab.MustNotConnect(t, nil, "127.0.0.1:3000")
}

// awaitListener waits until the host listens on a port, or no longer does. It makes no connection.
func awaitListener(t *testing.T, port string, want bool) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if out := netlab.Run(t, "ss", "-Htln", "sport = :"+port); (out != "") != want {
			return fmt.Errorf("the listeners at port %s are %q", port, out)
		}
		return nil
	})
}

func (r runner) testPublishAuto(t *testing.T) {
	listenAt(t, nil, "127.0.0.1:5001")
	a := r.startAgent(t, "-p", "auto", "--allow", "localhost:5002")
	a.do("for port in 631 5001 5003; do busybox httpd -p $port; done")
	// Like a login, socat stops listening after one client.
	a.do("socat TCP-LISTEN:5004,bind=127.0.0.1 PIPE &")
	awaitListener(t, "5004", true)
	a.policy("show agent", 0, "-p auto\n", "now: 5003 5004\n")
	for _, address := range []string{"127.0.0.1:631", "[::1]:5001", "127.0.0.1:5002"} {
		netlab.MustNotConnect(t, nil, address)
	}
	netlab.MustNotConnect(t, r.Internet, netlab.HostAddr+":5003")

	browser, err := net.Dial("tcp", "127.0.0.1:5004")
	netlab.Must(t, err)
	defer browser.Close()
	netlab.Must(t, browser.SetDeadline(time.Now().Add(node.Patience)))
	awaitListener(t, "5004", false)
	fmt.Fprint(browser, "code")
	_, err = io.ReadFull(browser, make([]byte, 4))
	netlab.Must(t, err)

	a.policy("revoke agent -p 5003", 4, "-p auto")
	a.policy("revoke agent -p auto", 0, "agent changed")
	netlab.MustNotConnect(t, nil, "127.0.0.1:5003")
	if _, err := io.ReadAll(browser); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the browser has read %v", err)
	}

	a.do(`perl -MIO::Socket -e '@s = map IO::Socket::INET->new(Listen => 1, LocalPort => $_), 6000..6299; fork or sleep'`)
	a.policy("allow agent -p auto", 0, "agent changed")
	published := strings.Count(netlab.Run(t, "ss", "-4Htln", "sport >= :6000 and sport < :6300"), "LISTEN")
	if published < 250 || published > 256 {
		t.Errorf("%d of 300 ports are published", published)
	}
}

func (r runner) testPortsNeedMknetd(t *testing.T) {
	a := r.startAgent(t)
	var request string
	for _, ep := range r.List(t) {
		if ep.ContainerID == "agent" {
			request = `echo '{"action":"open","ports":{"localhost":[4123]}}' | socat -t 60 - ABSTRACT:mknet/ports/` +
				ep.Generation.String()
		}
	}
	a.do(request, "refused")
	netlab.Run(t, "setpriv", "--reuid", "65534", "sh", "-c", request+" || true")
	wantText(t, a.policy("show agent", 0), "egressDefault: reject")
	netlab.Run(t, "sh", "-c", request) // the request itself is right
	a.policy("show agent", 0, "localhost:4123")
}
