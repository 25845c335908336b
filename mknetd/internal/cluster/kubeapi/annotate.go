package kubeapi

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

const annotateWait = 5 * time.Second

// AnnotateNode writes an annotation of a Node. An empty value removes it.
func (c *Client) AnnotateNode(ctx context.Context, node, key, value string) error {
	annotations := map[string]any{key: nil}
	if value != "" {
		annotations[key] = value
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err == nil { // the status of a Node includes its annotations, so mknetd needs no further right
		err = c.Core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(node).SubResource("status").
			Body(patch).Timeout(annotateWait).Do(ctx).Error()
	}
	if err != nil {
		return fmt.Errorf("annotation %s of node %s: %w", key, node, err)
	}
	return nil
}
