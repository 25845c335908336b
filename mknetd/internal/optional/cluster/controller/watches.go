package controller

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/optional/cluster/compiler"
	"mknet/mknetd/internal/optional/cluster/kubeapi"
)

// Each of these watches runs until ctx ends, and closes its channel when the first list is in force.

func (c *Controller) followNamespaces(ctx context.Context) <-chan struct{} {
	return c.cfg.Client.Follow(ctx, kubeapi.Watch{
		Group: c.cfg.Client.Core, Resource: "namespaces", Kind: &corev1.Namespace{},
		Set: c.Set, Remove: c.Remove,
	})
}

func (c *Controller) followClusterPolicies(ctx context.Context) <-chan struct{} {
	return c.cfg.Client.FollowIfInstalled(ctx, kubeapi.Watch{
		Group: c.cfg.Client.Policy, Resource: "clusternetworkpolicies", Kind: &v1beta1.ClusterNetworkPolicy{},
		Set: c.Set, Remove: c.Remove,
	})
}

func (c *Controller) followPods(ctx context.Context, which string) <-chan struct{} {
	return c.cfg.Client.Follow(ctx, kubeapi.Watch{
		Group: c.cfg.Client.Core, Resource: "pods", Kind: &corev1.Pod{}, Fields: which,
		Set: c.setPod, Remove: c.removePod,
		Trim: func(o metav1.Object) { compiler.TrimPod(o.(*corev1.Pod), c.cfg.Node) },
	})
}

// followDocuments enforces all documents in one step, because they refer to each other.
func (c *Controller) followDocuments(ctx context.Context) <-chan struct{} {
	changed := wakeup.NewSignal()
	var listed []<-chan struct{}
	for _, resource := range []string{"networkacls", "securitygroups", "attachments"} {
		listed = append(listed, c.cfg.Client.FollowIfInstalled(ctx, kubeapi.Watch{
			Group: c.cfg.Client.Documents, Resource: resource, Kind: &unstructured.Unstructured{},
			Set: func(o metav1.Object) {
				c.Set(o)
				changed.Send()
			},
			Remove: func(uid types.UID) {
				c.Remove(uid)
				changed.Send()
			},
		}))
	}
	enforce := func() {
		c.change(func() { c.compiler.SetDocuments(c.cfg.Documents) })
	}
	return c.repeat(ctx, enforce, changed, listed...)
}

// repeat calls enforce when all is listed, and again after each change.
func (c *Controller) repeat(
	ctx context.Context, enforce func(), changed wakeup.Signal, listed ...<-chan struct{},
) <-chan struct{} {
	enforced := make(chan struct{})
	c.work.Go(func() {
		if !wakeup.Wait(ctx, listed...) {
			return
		}
		enforce()
		close(enforced)
		for wakeup.Wait(ctx, changed) {
			enforce()
		}
	})
	return enforced
}
