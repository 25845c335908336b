package agent

import (
	"net"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// deploy/mk-agent.service has Type=notify, so network-online.target waits for this message.
func TestSystemdHearsWhenTheNetworkIsUp(t *testing.T) {
	c := newChild(t, node.New(t))
	systemd, err := net.ListenPacket("unixgram", c.dir+"/notify")
	netlab.Must(t, err)
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", c.dir+"/notify")
	c.startAgent(t)
	c.await(t, "console", "listening")
	if early, _ := netlab.Waiting(systemd); len(early) > 0 {
		t.Errorf("got %q before there was a shim", early)
	}

	c.startShim(t)
	netlab.Must(t, systemd.SetDeadline(time.Now().Add(node.Patience)))
	message := make([]byte, 100)
	size, _, err := systemd.ReadFrom(message)
	if err != nil || string(message[:size]) != "READY=1" {
		t.Fatalf("got %q, %v; want READY=1", message[:size], err)
	}
	if !strings.Contains(c.read("resolv.conf"), nameserver) {
		t.Error("the agent is ready before the resolver")
	}
	netlab.MustPing(t, c.Namespace, netlab.InternetAddr)
}
