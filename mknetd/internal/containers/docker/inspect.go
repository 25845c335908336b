package docker

import (
	"context"
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"mknet/mknetd/internal/containers/calls"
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
		keys := []string{"allow", "allow-private", "deny", "list", "learn", "audit"}
		listed := slices.ContainsFunc(keys, func(key string) bool {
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

func Stopped(ctx context.Context) (stopped []calls.Inspected) {
	var networks []struct{ Name string }
	_, err := askDocker(ctx, "/networks?filters="+url.QueryEscape(`{"driver": ["mknet"]}`), &networks)
	if err != nil || len(networks) == 0 {
		return nil
	}
	filters := map[string][]string{"status": {"created", "exited"}}
	for _, n := range networks {
		filters["network"] = append(filters["network"], n.Name)
	}
	text, _ := json.Marshal(filters) // strings cannot fail
	var listed []struct{ ID string }
	if _, err := askDocker(ctx, "/containers/json?all=1&filters="+url.QueryEscape(string(text)), &listed); err != nil {
		return nil
	}
	for _, entry := range listed {
		var c calls.Inspected
		if _, err := askDocker(ctx, "/containers/"+url.PathEscape(entry.ID)+"/json", &c); err == nil {
			stopped = append(stopped, c)
		}
	}
	return stopped
}

func ContainerDir(ctx context.Context, id string) string {
	usual := filepath.Join("/var/lib/docker/containers", id)
	if _, err := os.Stat(usual); err == nil {
		return usual
	}
	var reply struct{ HostnamePath string }
	_, _ = askDocker(ctx, "/containers/"+url.PathEscape(id)+"/json", &reply) // the caller checks the path
	return filepath.Dir(reply.HostnamePath)
}
