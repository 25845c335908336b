package controller

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/cluster/claims"
	"mknet/mknetd/internal/cluster/compiler"
)

// KeepClaims makes the controller feed and run the engine's ledger. Call it before Run.
func (c *Controller) KeepClaims(ledger *claims.Ledger) { c.claims = ledger }

func (c *Controller) startClaims(ctx context.Context) {
	if c.claims != nil {
		c.work.Go(func() { c.claims.Run(ctx, c.publishLosses, c.log) })
	}
}

// setClaims passes this node and its pods to the ledger.
func (c *Controller) setClaims(object metav1.Object) {
	if c.claims == nil {
		return
	}
	if pod, ok := object.(*corev1.Pod); ok && pod.Spec.NodeName == c.cfg.Node {
		c.claims.SetPod(pod)
	}
	if node, ok := object.(*corev1.Node); ok && node.Name == c.cfg.Node {
		c.claims.SetNode(node)
	}
}

func (c *Controller) removeClaims(uid types.UID) {
	if c.claims != nil {
		c.claims.RemovePod(uid)
	}
}

func (c *Controller) publishLosses(ctx context.Context, losses compiler.Losses) error {
	return c.cfg.Client.AnnotateNode(ctx, c.cfg.Node, compiler.LostAnnotation, losses.String())
}
