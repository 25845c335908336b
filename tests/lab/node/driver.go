package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// DriverSocket is where dockerd calls mknetd.
const DriverSocket = "/run/docker/plugins/mknet.sock"

// CallDriver wants an error with the words, or else success.
func CallDriver(t *testing.T, method, fields string, words ...string) []byte {
	t.Helper()
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", DriverSocket) }
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	r, err := c.Post("http://plugin/NetworkDriver."+method, "application/json", strings.NewReader("{"+fields+"}"))
	netlab.Must(t, err)
	defer r.Body.Close()
	reply, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != http.StatusOK || strings.Contains(string(reply), `"Err"`) != (len(words) > 0) {
		t.Fatalf("%s %.200s: got %s, %v; want %q", method, fields, reply, err, words)
	}
	netlab.Contains(t, string(reply), words...)
	return reply
}

// JoinDriver calls Join, and moves the link into the namespace as dockerd does.
func JoinDriver(t *testing.T, ns *netlab.Namespace, fields string) {
	t.Helper()
	var reply struct {
		InterfaceName struct{ SrcName string }
	}
	netlab.Must(t, json.Unmarshal(CallDriver(t, "Join", fmt.Sprintf(`%s, "SandboxKey": %q`, fields, ns.Path())), &reply))
	netlab.Run(t, "ip", "link", "set", reply.InterfaceName.SrcName, "netns", ns.Path(), "up")
	CallDriver(t, "EndpointOperInfo", fields)
}
