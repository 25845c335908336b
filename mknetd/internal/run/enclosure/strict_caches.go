package enclosure

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// cache is a directory without which a build tool does not work. The command must not change the
// user's copy, because later builds outside run what is in it.
type cache struct {
	variable string // names the tool's directory
	inHome   string // the default; "" if that lies in another cache
	part     string // of the tool's directory
	isList   bool   // the variable can have more directories

	// Installed programs must fail, and not vanish with the cache.
	installVariable, installPart string
	hasPrograms                  bool // in bin, inside the cache
}

var caches = []cache{
	{variable: "XDG_CACHE_HOME", inHome: ".cache"},
	{variable: "npm_config_cache", inHome: ".npm"},
	{variable: "CARGO_HOME", inHome: ".cargo", installVariable: "CARGO_INSTALL_ROOT", hasPrograms: true},
	{variable: "GOPATH", inHome: "go", part: "pkg", isList: true, installVariable: "GOBIN", installPart: "bin"},
	{variable: "NPM_CONFIG_CACHE"},
	{variable: "PIP_CACHE_DIR"},
	{variable: "GOCACHE"},
	{variable: "GOMODCACHE"},
}

// addCaches gives the command a private layer over each cache. If the user has none yet, or the
// kernel cannot do that, a variable leads the tool to an empty one.
func (f *files) addCaches() {
	c := f.command
	for _, cache := range caches {
		value := c.Env.Get(cache.variable)
		dir := value
		if cache.isList {
			dir, _, _ = strings.Cut(value, ":")
		}
		others := value[len(dir):]
		if dir == "" && cache.inHome != "" {
			dir = filepath.Join(resolved(cmp.Or(c.Env.Get("HOME"), "/nonexistent")), cache.inHome)
		}
		path := resolved(filepath.Join(dir, cache.part))
		if !filepath.IsAbs(dir) || c.Strict.CanWrite(path) {
			continue
		}
		if err := f.addLayer(path, cache.hasPrograms); err == nil {
			continue
		}
		c.Env = c.Env.With(cache.variable, ownDir+"/"+cache.variable+others)
		if cache.installVariable != "" && c.Env.Get(cache.installVariable) == "" {
			c.Env = c.Env.With(cache.installVariable, filepath.Join(dir, cache.installPart))
		}
	}
}

// addLayer covers a directory of the user with an overlay, whose changes stay in memory.
func (f *files) addLayer(path string, hasPrograms bool) error {
	lower, err := openPath(path)
	if err != nil {
		return err
	}
	defer lower.Close()
	var s unix.Stat_t
	if err := unix.Fstat(descriptor(lower), &s); err != nil || s.Uid != f.command.User.Uid {
		return errors.Join(err, os.ErrPermission)
	}
	inner := trees{} // an overlay hides the mounts and sockets below it
	for _, other := range slices.Concat(f.writable, f.command.resolvedSockets()) {
		if !within(other, path) {
			continue
		}
		if err := inner.clone(other, other); err != nil {
			return err
		}
	}
	layer, err := newLayer(lower, s, hasPrograms)
	if err != nil {
		return err
	}
	if err := errors.Join(attach(layer, path), inner.attach(nil)); err != nil {
		return err
	}
	f.writable = append(f.writable, path)
	return nil
}

func newLayer(lower *os.File, like unix.Stat_t, hasPrograms bool) (*os.File, error) {
	store, err := newScratch()
	if err != nil {
		return nil, err
	}
	if err := unix.Mount("tmpfs", store, "tmpfs", 0, "mode=700"); err != nil { // /run is too small
		return nil, err
	}
	upper := store + "/upper"
	work := store + "/work"
	err = errors.Join(
		os.Mkdir(work, 0o700),
		os.Mkdir(upper, 0o700),
		os.Chown(upper, int(like.Uid), int(like.Gid)),
	)
	if err != nil {
		return nil, err
	}
	if hasPrograms {
		if err := os.Mkdir(upper+"/bin", 0o755); err != nil { // now root's
			return nil, err
		}
	}
	return newTree("overlay", map[string]string{
		"lowerdir":     pathAt(descriptor(lower), "."),
		"upperdir":     upper,
		"workdir":      work,
		"redirect_dir": "on", // else rename(2) fails for the user's directories
	})
}
