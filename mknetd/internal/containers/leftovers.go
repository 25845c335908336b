package containers

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// lifetime ties a file to a path of the engine, because no engine tells a driver that it removes a container.
type lifetime struct {
	EndsWith string // empty: unknown, so the file stays
}

// isOver is false if the path's directory is missing too, as on a disk that is not mounted yet.
func (l lifetime) isOver() bool {
	return l.EndsWith != "" && isMissing(l.EndsWith) && !isMissing(filepath.Dir(l.EndsWith))
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// containerPath returns a path that exists until the container is removed, or nothing.
func containerPath(ctx context.Context, all []*member) string {
	id := containerID(all)
	if id == "" {
		return all[0].Netns
	}
	pattern := filepath.Join(podmanStorage(), "*-containers", id)
	if all[0].ofDocker() {
		pattern = dockerContainerDir(ctx, id)
	}
	if found, _ := filepath.Glob(pattern); len(found) == 1 && filepath.Base(found[0]) == id {
		return found[0]
	}
	return ""
}

func dockerContainerDir(ctx context.Context, id string) string {
	if usual := filepath.Join("/var/lib/docker/containers", id); !isMissing(usual) {
		return usual
	}
	var reply struct{ HostnamePath string }
	_, _ = askDocker(ctx, "/containers/"+url.PathEscape(id)+"/json", &reply) // the caller checks the path
	return filepath.Dir(reply.HostnamePath)
}

// podmanStorage returns the graphroot of containers-storage.conf(5).
func podmanStorage() string {
	text, _ := os.ReadFile("/etc/containers/storage.conf") // a host needs none
	if match := regexp.MustCompile(`(?m)^\s*graphroot\s*=\s*["']([^"']+)`).FindSubmatch(text); match != nil {
		return string(match[1])
	}
	return "/var/lib/containers/storage"
}

// removeLeftovers removes the policies and lists of containers and networks that no longer exist.
func (s *Server) removeLeftovers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	inUse := map[string]bool{}
	for _, m := range s.members {
		inUse[m.runKey()+listedSuffix] = true
		inUse[m.networkKey()+listSuffix] = true
		inUse[overrideFile([]*member{m})] = true
	}
	for _, name := range s.files("") {
		if !inUse[name] && s.isLeftover(name) {
			_ = s.remove(name) // until the next turn
		}
	}
}

func (s *Server) isLeftover(name string) bool {
	var l lifetime
	switch filepath.Ext(name) {
	case overrideSuffix:
		return s.load(name, &l) == nil && l.isOver()
	case listedSuffix:
		return s.load(name, &l) != nil || isMissing(l.EndsWith)
	case listSuffix:
		var list changedList
		if s.load(name, &list) != nil || !list.isOver(strings.TrimSuffix(name, listSuffix)) {
			return false
		}
		if list.isChanged() {
			s.log.Warn("a removed network had a changed list, which a new network does not get",
				"network", list.Name, "options", list.Options)
		}
		return true
	}
	return false
}
