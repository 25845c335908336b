package lifecycle

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/node"
)

func testFailedProvisionKeepsTheEarlierEndpoint(t *testing.T, n *node.Node) {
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
	n.DoctorSilent(t)
}

// systemd starts mknetd like this if a drop-in has an option such as ProtectHome.
func TestProvisionWarnsOfAMountNamespace(t *testing.T) {
	n := node.New(t)
	warns := func(id string) bool {
		req := api.ProvisionRequest{Sandbox: endpoint.Sandbox{ID: id, Generation: "boot-1"}}
		req.Attachment = endpoint.Attachment{Network: node.Network, ContainerID: id, IfName: "eth0"}
		if _, err := n.Client(t).Provision(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		log, err := os.ReadFile(n.Dir + "/mknetd.log")
		return err == nil && strings.Contains(string(log), "its own mount namespace")
	}
	if warns("visible") {
		t.Error("mknetd warns in the host's mount namespace")
	}
	n.Stop(t)
	script := "#!/bin/sh\nexec unshare --mount --propagation slave '" + n.Daemon + `' "$@"`
	n.Daemon = n.Dir + "/confined"
	if err := os.WriteFile(n.Daemon, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	n.Start(t)
	if !warns("hidden") {
		t.Error("mknetd does not warn in a slave mount namespace")
	}
}
