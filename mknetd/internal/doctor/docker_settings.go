package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"mknet/mknetd/internal/containers"
)

func unmetSettings(ctx context.Context, n *Input) (found []Finding) {
	unmet := containers.UnmetSettings(ctx, n.Config)
	for _, name := range slices.Sorted(maps.Keys(unmet)) {
		for _, u := range unmet[name] {
			found = append(found, Finding{What: fmt.Sprintf("container %q: %s has no effect", name, u.Setting), Do: u.Advice})
		}
	}
	return found
}
