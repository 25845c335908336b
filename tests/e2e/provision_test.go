package e2e

import (
	"path/filepath"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/node"
)

func TestFailedProvisionKeepsTheEarlierEndpoint(t *testing.T) {
	n := node.New(t)
	req := api.ProvisionRequest{
		Sandbox:       endpoint.Sandbox{ID: "s", Generation: "boot-1"},
		CreateRequest: api.CreateRequest{RequestID: "first", Attachment: endpoint.Attachment{Network: node.Network, ContainerID: "c", IfName: "eth0"}},
	}
	made, err := n.Client(t).Provision(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	req.Generation = "boot-2"
	for _, req.RequestID = range []string{"first", "second"} {
		if _, err := n.Client(t).Provision(t.Context(), req); err == nil {
			t.Errorf("request %s took the endpoint of another sandbox generation", req.RequestID)
		}
		if ep := n.Endpoint(t, made.Endpoint.Generation); ep == nil || ep.Binding == nil || ep.Binding.Generation != "boot-1" {
			t.Fatalf("after request %s the endpoint is %+v", req.RequestID, ep)
		}
		if paths, _ := filepath.Glob("/run/netns/mk-*"); len(paths) != 1 || paths[0] != made.Endpoint.Namespace.Path {
			t.Errorf("after request %s the namespaces are %v", req.RequestID, paths)
		}
	}
}
