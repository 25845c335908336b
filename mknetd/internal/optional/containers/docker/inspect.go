package docker

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"mknet/mknetd/internal/optional/containers/calls"
)

// IgnoredLists names the networks of Docker that have a list but another driver. A bridge accepts any
// option, so a forgotten `-d mknet` gives no error. podman refuses such a network itself.
func IgnoredLists(ctx context.Context) (names []string, _ error) {
	var networks []struct {
		Name, Driver string
		ConfigOnly   bool
		Options      map[string]string
	}
	err := askIfRunning(ctx, "/networks", &networks)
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
	return names, err
}

// Stopped returns the stopped containers of mknet's networks, as far as it can read them.
func Stopped(ctx context.Context) (stopped []calls.Inspected, _ error) {
	var networks []struct{ Name string }
	err := askIfRunning(ctx, "/networks?filters="+url.QueryEscape(`{"driver": ["mknet"]}`), &networks)
	if err != nil || len(networks) == 0 {
		return nil, err
	}
	filters := map[string][]string{"status": {"created", "exited"}}
	for _, n := range networks {
		filters["network"] = append(filters["network"], n.Name)
	}
	text, _ := json.Marshal(filters) // strings cannot fail
	var listed []struct{ ID string }
	err = askIfRunning(ctx, "/containers/json?all=1&filters="+url.QueryEscape(string(text)), &listed)
	if err != nil {
		return nil, err
	}
	for _, entry := range listed {
		var c calls.Inspected
		readErr := askIfRunning(ctx, "/containers/"+url.PathEscape(entry.ID)+"/json", &c)
		if readErr == nil {
			stopped = append(stopped, c)
		} else if !errors.Is(readErr, errUnknownToDocker) { // a user may have just removed it
			err = readErr
		}
	}
	return stopped, err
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
