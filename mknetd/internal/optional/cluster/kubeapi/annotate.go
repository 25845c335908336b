package kubeapi

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

const patchWait = 5 * time.Second

// AnnotateNode writes an annotation of a Node. An empty value removes it.
func (c *Client) AnnotateNode(ctx context.Context, node, key, value string) error {
	annotations := map[string]any{key: nil}
	if value != "" {
		annotations[key] = value
	}
	// The status of a Node includes its annotations, so mknetd needs no further right.
	err := c.PatchNodeStatus(ctx, node, map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return fmt.Errorf("annotation %s of node %s: %w", key, node, err)
	}
	return nil
}

// PatchNodeStatus sends a strategic merge patch.
func (c *Client) PatchNodeStatus(ctx context.Context, node string, patch map[string]any) error {
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	call := c.Core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(node).SubResource("status")
	return call.Body(body).Timeout(patchWait).Do(ctx).Error()
}
