package controller

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/optional/cluster/compiler"
)

func (c *Controller) startClaims(ctx context.Context) {
	c.work.Go(func() { c.cfg.Claims.Run(ctx, c.publishLosses, c.log) })
}

// setClaims passes this node and its pods to the ledger.
func (c *Controller) setClaims(object metav1.Object) {
	if pod, ok := object.(*corev1.Pod); ok && pod.Spec.NodeName == c.cfg.Node {
		c.cfg.Claims.SetPod(pod)
	}
	if node, ok := object.(*corev1.Node); ok && node.Name == c.cfg.Node {
		c.cfg.Claims.SetNode(node)
	}
}

func (c *Controller) removeClaims(uid types.UID) {
	c.cfg.Claims.RemovePod(uid)
}

func (c *Controller) publishLosses(ctx context.Context, losses compiler.Losses) error {
	return c.cfg.Client.AnnotateNode(ctx, c.cfg.Node, compiler.LostAnnotation, losses.String())
}
