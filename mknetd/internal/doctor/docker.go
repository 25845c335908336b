package doctor

import (
	"context"
	"fmt"

	"mknet/mknetd/internal/containers"
)

func checkDocker(ctx context.Context, _ *Node) (found []Finding) {
	for _, name := range containers.IgnoredLists(ctx) {
		found = append(found, Finding{
			What: fmt.Sprintf("Docker's network %q has a list, but not the driver mknet, so its containers are not confined", name),
			Do:   "make the network again with `-d mknet`, or in Compose with `driver: mknet`",
		})
	}
	return found
}
