package node

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// CallPolicy calls the route of an endpoint's own policy, for which the client has no method. A refusal is an
// *api.Error.
func (n *Node) CallPolicy(t testing.TB, method string, gen endpoint.Generation, body endpoint.Policy) error {
	t.Helper()
	url := "http://mknetd/v1/endpoints/" + gen.String() + "/policy"
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(string(body)))
	netlab.Must(t, err)
	req.Header.Set("Content-Type", "application/json")
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", n.Socket) }
	reply, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	netlab.Must(t, err)
	defer reply.Body.Close()
	if reply.StatusCode == http.StatusOK {
		return nil
	}
	refusal := new(api.Error)
	netlab.Must(t, json.NewDecoder(reply.Body).Decode(refusal))
	return refusal
}
