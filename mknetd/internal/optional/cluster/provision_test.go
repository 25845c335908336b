package cluster

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/line"
)

func TestProvisionWaitsForPolicies(t *testing.T) {
	s, n, add := startNode(t)
	req := api.ProvisionRequest{Sandbox: endpoint.Sandbox{ID: "s", Generation: "1"}, CreateRequest: api.CreateRequest{
		Attachment: endpoint.Attachment{Network: "mknet", ContainerID: "late", IfName: "eth0"},
		Pod:        endpoint.Pod{Namespace: "shop", Name: "late", UID: "late"},
	}}
	if _, err := n.Client(t).Provision(t.Context(), req); api.CodeOf(err) != api.Unavailable || len(n.List(t)) > 0 {
		t.Fatalf("PROVISION for a pod with unknown policies: %v, endpoints %v", err, n.List(t))
	}
	s.tell("ADDED", "pods", &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "late", UID: "late", ResourceVersion: "3"},
		Spec:       corev1.PodSpec{NodeName: "here"},
	})
	if made, err := n.Client(t).Provision(t.Context(), req); err != nil || made.Endpoint.Mode != endpoint.Multikernel {
		t.Errorf("PROVISION for a known pod: mode %q, %v", made.Endpoint.Mode, err)
	}

	// The line protocol names no pod. It gets the endpoint for which ADD has waited.
	kernel, ns := add("kernel", "multikernel")
	r, err := line.Call(n.Socket, "PROVISION", line.Endpoint{
		ContainerID: "task", Network: "multikernel", IfName: "mktun0", Netns: ns.Path(), SandboxID: "task", SandboxGeneration: strings.Repeat("a", 32),
	})
	if err != nil || r.Endpoint.Generation != kernel.Generation.String() {
		t.Errorf("PROVISION in the pod's namespace: %+v, %v", r.Endpoint, err)
	}
}
