package usage

import (
	"encoding/json"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// curl calls the API without a body, and decodes the reply.
func curl[T any](t *testing.T, n *node.Node, method, path string) (reply T) {
	t.Helper()
	text := netlab.Run(t, "curl", "-sS", "--unix-socket", n.Socket, "-X", method, "http://mknetd/v1/"+path)
	netlab.Must(t, json.Unmarshal([]byte(text), &reply))
	return reply
}

// Two tenants use each attachment, one after the other.
func testBillOutlivesTheEndpoint(t *testing.T, n *node.Node) {
	c := n.Client(t)
	bills := map[*node.Workload]api.Traffic{}
	for _, kind := range kinds {
		for _, packets := range []int{20, 10} {
			n.Run(t, kind, func(t *testing.T) {
				w := n.BootWorkload(t, kind, kind, nil)
				path := "attachments/" + w.Endpoint.Attachment.String()
				if ep, err := c.EndpointOf(t.Context(), w.Endpoint.Attachment); ep.Generation != w.Endpoint.Generation {
					t.Fatalf("the attachment has the endpoint %s: %v", ep.Generation, err)
				}
				if got := curl[api.Traffic](t, n, "GET", path+"/usage"); got.SentBytes >= 7000 {
					t.Errorf("a new endpoint has the totals %+v", got)
				}
				flood(t, w.Namespace, netlab.At(netlab.InternetAddr, openPort), packets, 700)
				netlab.Flush(t)
				w.Stop()
				var reply api.DeleteReply
				var err error
				if packets == 20 {
					reply = curl[api.DeleteReply](t, n, "DELETE", path)
				} else {
					release := api.ReleaseRequest{Generation: w.Endpoint.Generation}
					release.Sandbox.ID = "any"
					release.Sandbox.Generation = "any"
					reply, err = c.Release(t.Context(), release)
					netlab.Must(t, err)
				}
				want := loggedTotals(t, n.Dir+"/mknetd.log", w.Endpoint)
				if reply.Traffic == nil || *reply.Traffic != want || want.SentBytes < uint64(packets)*700 {
					t.Fatalf("the reply has %+v, and the log %+v", reply.Traffic, want)
				}
				bills[w] = want
				if got := curl[api.Traffic](t, n, "GET", path+"/usage"); got != want {
					t.Errorf("the attachment has the bill %+v, want %+v", got, want)
				}
				if got := curl[api.Error](t, n, "GET", path+"/list"); got.Code != api.NotFound {
					t.Errorf("the list of a deleted endpoint: %+v", got)
				}
				if got := curl[api.DeleteReply](t, n, "DELETE", path); got != (api.DeleteReply{}) {
					t.Errorf("a DEL before the next ADD gets the last tenant's bill: %+v", got)
				}
			})
		}
	}
	n.Kill(t)
	n.Start(t)
	for w, want := range bills {
		again, err := n.Client(t).DeleteEndpoint(t.Context(), w.Endpoint.Generation)
		netlab.Must(t, err)
		if got := usageOf(t, n, w); got != want || again.Traffic == nil || *again.Traffic != want {
			t.Errorf("after a kill, the route has %+v and a repeated DEL %+v, want %+v", got, again.Traffic, want)
		}
	}
	for path, want := range map[string]api.Code{"a/unknown/eth0": api.NotFound, "a/no%20name/eth0": api.InvalidArgument} {
		if got := curl[api.Error](t, n, "GET", "attachments/"+path+"/usage"); got.Code != want {
			t.Errorf("%s: %+v, want %s", path, got, want)
		}
	}
}
