package containers

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/mknetd/internal/optional/containers/docker"
	"mknet/mknetd/internal/optional/containers/podman"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
)

// isOver is false if the path's directory is missing too, as on a disk that is not mounted yet.
func isOver(l wanted.Lifetime) bool {
	return l.EndsWith != "" && isMissing(l.EndsWith) && !isMissing(filepath.Dir(l.EndsWith))
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// containerPath returns a path that exists until the container is removed, or nothing.
func containerPath(ctx context.Context, all []*wanted.Member) string {
	id := wanted.ContainerID(all)
	if id == "" {
		return all[0].Netns
	}
	return containerDir(ctx, id, all[0].OfDocker())
}

// containerDir returns the engine's directory of a container, or nothing.
func containerDir(ctx context.Context, id string, ofDocker bool) string {
	pattern := filepath.Join(podman.Storage(), "*-containers", id)
	if ofDocker {
		pattern = docker.ContainerDir(ctx, id)
	}
	if found, _ := filepath.Glob(pattern); len(found) == 1 && filepath.Base(found[0]) == id {
		return found[0]
	}
	return ""
}

func (s *Server) isLeftover(name string) bool {
	var l wanted.Lifetime
	switch filepath.Ext(name) {
	case store.OverrideSuffix:
		return s.store.Load(name, &l) == nil && isOver(l)
	case store.ListedSuffix:
		return s.store.Load(name, &l) != nil || isMissing(l.EndsWith)
	case store.ListSuffix:
		var list wanted.ChangedList
		if s.store.Load(name, &list) != nil || !networkIsGone(list, strings.TrimSuffix(name, store.ListSuffix)) {
			return false
		}
		if list.IsChanged() {
			s.log.Warn("a removed network had a changed list",
				"network", list.Name, "options", list.Options)
		}
		return true
	}
	return false
}

// networkIsGone also knows that podman gives a new network of the same name the same file.
func networkIsGone(l wanted.ChangedList, key string) bool {
	succeeds := func(n wanted.NamedNetwork) bool { return n.EndsWith == l.EndsWith && n.Key != key }
	return isOver(l.Lifetime) || (!wanted.IsDockerKey(key) && slices.ContainsFunc(podman.Networks(), succeeds))
}
