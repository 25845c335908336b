package child

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// changePortsLater needs a server of the host at port 5433.
func changePortsLater(t *testing.T, n *node.Node) {
	v := newVM(t, n, "later")
	netlab.Must(t, os.Mkdir(v.dir+"/cgi-bin", 0o755))
	script := "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'; curl -s $MKNET_GATEWAY:5433 || echo closed\n"
	netlab.Must(t, os.WriteFile(v.dir+"/cgi-bin/ask", []byte(script), 0o755))
	v.boot(`busybox httpd -p 80 -h "$VM"; echo serving; exec sleep 600`)
	v.awaitOnline()
	v.await("stdout", "serving", 1)
	policy := func(args string, words ...string) {
		t.Helper()
		netlab.Contains(t, n.Command(strings.Fields("policy "+args)...), words...)
	}
	ask := func(want string) {
		t.Helper()
		netlab.Contains(t, netlab.Run(t, "curl", "-sS", "--noproxy", "*", "127.0.0.1:8081/cgi-bin/ask"), want)
	}
	first := n.Command("policy", "show", "later")

	policy("allow later -p auto", "name the port", "exit status 4")
	policy("allow later -p 8081:80,8082:80", "later changed")
	ask("closed")
	policy("allow later localhost:5433", "later changed")
	policy("allow later localhost:5433 -p 8081:80", "unchanged")
	ask("the host's port 5433")

	policy("remove later", "later changed")
	netlab.MustNotConnect(t, nil, "127.0.0.1:8081")
	policy("allow later localhost:5433 -p 8081:80,8082:80", "later changed")
	shown := netlab.Output(t, n.Daemon, "policy", "show", "later", "--config", n.Config)
	policy("set later -f "+netlab.WriteFile(t, shown), "unchanged")
	ask("the host's port 5433")

	policy("revoke later localhost:5433 -p 8082:80", "later changed")
	ask("closed")
	netlab.MustNotConnect(t, nil, "127.0.0.1:8082")
	policy("revoke later -p 8081:80", "later changed")
	if last := n.Command("policy", "show", "later"); last != first {
		t.Errorf("the policy was\n%s\nand is\n%s", first, last)
	}
	_ = v.Stop() // its status follows
	v.ends(143)
}
