package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/layers"
)

// view says how the command's files differ from the host's.
type view struct {
	own     map[string]string // texts, by path
	hidden  []string          // patterns below /run
	masked  []string          // sockets in other places
	allowed []string          // exceptions from both
}

// viewOf looks at the host's files, so call it before they are covered.
func viewOf(c Command) *view {
	v := &view{own: c.Files}
	for _, path := range c.Sockets {
		v.allowed = append(v.allowed, fspath.ResolvedDir(path), fspath.Resolved(path))
	}
	v.hidden = slices.Concat(below("/run", systemServices), below(fmt.Sprint("/run/user/", c.User.Uid), userServices))
	patterns := slices.Concat(v.hidden, otherServices, below("/var/run", systemServices),
		below(c.Env.Get("XDG_RUNTIME_DIR"), userServices), below(c.Env.Get("HOME"), homeServices))
	if !fspath.Within(fspath.Resolved("."), layers.InMemory) { // the mirror would drop a cover if the host mounts it later
		v.hidden = append(v.hidden, layers.InMemory)
	}
	for _, name := range serviceVariables {
		for _, path := range socketsIn(c.Env.Get(name)) {
			patterns = append(patterns, literal(path))
		}
	}
	for _, path := range append(matches(patterns), sshSockets(c.Env)...) {
		v.hideSocket(fspath.Resolved(path))
	}
	return v
}

// matches returns the paths of some patterns, and the entries of the directories among them.
func matches(patterns []string) (paths []string) {
	for _, pattern := range patterns {
		for _, inside := range []string{"", "/*"} {
			found, _ := filepath.Glob(pattern + inside) // the patterns are valid
			paths = append(paths, found...)
		}
	}
	return paths
}

// mask covers sockets with /dev/null, until the host replaces them.
func (v *view) mask(sockets []string) error {
	var errs []error
	for _, socket := range sockets {
		path := fspath.Resolved(socket)
		info, err := os.Lstat(path)
		if err != nil || info.Mode().Type() != fs.ModeSocket || slices.Contains(v.allowed, path) {
			continue
		}
		if err := bindAlone(os.DevNull, path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("hide %q: %w", path, err))
		}
	}
	return errors.Join(errs...)
}

func (v *view) hideSocket(path string) {
	info, err := os.Stat(path)
	if err != nil || info.Mode().Type() != fs.ModeSocket {
		return
	}
	switch {
	case v.hides(path), slices.Contains(v.allowed, path), slices.Contains(v.masked, path):
	case filepath.Dir(path) == "/run":
		v.hidden = append(v.hidden, literal(path))
	default: // a mirror of its directory would keep the command's new files from the host
		v.masked = append(v.masked, path)
	}
}

// socketsIn returns the paths in an address of D-Bus or of a container engine.
func socketsIn(address string) (paths []string) {
	if path := strings.TrimPrefix(address, "unix://"); filepath.IsAbs(path) {
		return []string{path}
	}
	for _, part := range strings.FieldsFunc(address, func(r rune) bool { return r == ';' || r == ',' }) {
		if escaped, ok := strings.CutPrefix(strings.TrimPrefix(part, "unix:"), "path="); ok {
			if path, err := url.PathUnescape(escaped); err == nil {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// hides reports whether the command must not see a path.
func (v *view) hides(path string) bool {
	return v.inService(path) && !fspath.HoldsAny(path, v.allowed)
}

// inService reports whether a pattern matches the path, or a directory above it.
func (v *view) inService(path string) bool {
	for ; strings.HasPrefix(path, "/run/"); path = filepath.Dir(path) {
		for _, pattern := range v.hidden {
			if ok, _ := filepath.Match(pattern, path); ok {
				return true
			}
		}
	}
	return false
}

// filters reports whether a visible directory can have hidden entries.
func (v *view) filters(dir string) bool {
	return v.inService(dir) || fspath.HoldsAny(dir, v.hidden)
}

// literal returns the pattern that matches only this path.
func literal(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

func below(dir string, names []string) (patterns []string) {
	if !filepath.IsAbs(dir) {
		return nil
	}
	for _, name := range names {
		patterns = append(patterns, filepath.Join(literal(dir), name))
	}
	return patterns
}
