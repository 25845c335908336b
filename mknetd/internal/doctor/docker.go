package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mknet/mknetd/internal/containers"
)

func checkDocker(ctx context.Context, n *Input) (found []Finding) {
	failed := containers.FailedStarts(ctx)
	for _, engine := range slices.Sorted(maps.Keys(failed)) {
		names := failed[engine]
		found = append(found, Finding{
			What: "a container could not start while mknetd was down, and stays stopped: " + more(names[0], len(names)),
			Do:   "when mknetd runs: " + engine + " start " + strings.Join(names, " "),
		})
	}
	if names := containers.UnsafeToRestore(ctx, n.Config); len(names) > 0 {
		found = append(found, Finding{
			What: "a container has several links of release 0.5, so its end after a live restore crashes Docker 28: " +
				more(names[0], len(names)),
			Do: "if dockerd has restarted since the container's start, restart dockerd once without live-restore. " +
				"Otherwise: docker restart " + strings.Join(names, " "),
		})
	}
	for _, name := range containers.IgnoredLists(ctx) {
		found = append(found, Finding{
			What: fmt.Sprintf("Docker's network %q has a list, but not the driver mknet, so its containers are not confined", name),
			Do:   "make the network again with `-d mknet`, or in Compose with `driver: mknet`",
		})
	}
	return slices.Concat(found, checkLists(n), unmetSettings(ctx, n))
}
