package containers

import (
	"context"
	"os"
	"slices"
)

// IgnoredLists names the networks of Docker that have a list but another driver. A bridge accepts any
// option, so a forgotten `-d mknet` gives no error. podman refuses such a network itself.
func IgnoredLists(ctx context.Context) (names []string) {
	if _, err := os.Stat("/run/docker.pid"); err != nil { // a question would make systemd start dockerd
		return nil
	}
	var networks []struct {
		Name, Driver string
		ConfigOnly   bool
		Options      map[string]string
	}
	_, _ = askDocker(ctx, "/networks", &networks) // dockerd's health is not mknet's concern
	for _, n := range networks {
		_, public := n.Options["allow"]
		_, private := n.Options["allow-private"]
		if (public || private) && n.Driver != "mknet" && !n.ConfigOnly {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}
