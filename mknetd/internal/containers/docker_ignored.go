package containers

import (
	"context"
	"slices"
)

// IgnoredLists names the networks of Docker that have a list but another driver. A bridge accepts any
// option, so a forgotten `-d mknet` gives no error. podman refuses such a network itself.
func IgnoredLists(ctx context.Context) (names []string) {
	var networks []struct {
		Name, Driver string
		ConfigOnly   bool
		Options      map[string]string
	}
	_, _ = askDocker(ctx, "/networks", &networks) // dockerd's health is not mknet's concern
	for _, n := range networks {
		listed := slices.ContainsFunc([]string{"allow", "allow-private", "deny", "learn", "audit"}, func(key string) bool {
			_, given := n.Options[key]
			return given
		})
		if listed && n.Driver != "mknet" && !n.ConfigOnly {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}
