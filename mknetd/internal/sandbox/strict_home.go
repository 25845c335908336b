package sandbox

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/system/layers"
)

// layered are the directories that get a private layer, by their variables and their usual places in the home. The
// first layer has all others, unless a variable or a link leads elsewhere.
var layered = []struct{ variable, inHome string }{
	{"HOME", ""},
	{"XDG_CACHE_HOME", ".cache"},
	{"npm_config_cache", ".npm"},
	{"CARGO_HOME", ".cargo"},
	{"GOPATH", "go"},
	{"NPM_CONFIG_CACHE", ""},
	{"PIP_CACHE_DIR", ""},
	{"GOCACHE", ""},
	{"GOMODCACHE", ""},
}

// home has the command's private layers. Programs write there as usual, but plant nothing for a later run outside.
type home struct {
	store  *os.File // holds the lock of package layers
	outer  *os.File // a writable mount of the directory above store
	memory *os.File // a tmpfs on store; usually nil
	layers []layer
	kept   []*keptPath
}

type layer struct {
	dir      string
	variable string
	upper    string   // a name in the store
	host     *os.File // a writable mount of the user's directory; nil if the layer began empty
}

// addHome adds the layers to the mounts of the command. The host's mounts must still be writable.
func (f *files) addHome(t trees) (err error) {
	c := f.command
	f.home.store, err = layers.Make(c.Strict.StateDir)
	if err != nil {
		return err
	}
	f.home.outer, err = cloneTree(resolved(layers.Dir(c.Strict.StateDir)), 0)
	if err != nil {
		return err
	}
	var system unix.Statfs_t
	if unix.Fstatfs(descriptor(f.home.store), &system) == nil && system.Type == unix.OVERLAYFS_SUPER_MAGIC {
		// In a container the disk is an overlay itself, and cannot hold a layer.
		if err := f.home.moveToMemory(); err != nil {
			return err
		}
	}
	for _, l := range layered {
		if err := f.addLayer(t, l.variable, l.inHome); err != nil {
			return err
		}
	}
	return f.home.keep(c, t)
}

func (h *home) moveToMemory() (err error) {
	if err := unix.Mount("tmpfs", h.store.Name(), "tmpfs", 0, "mode=700"); err != nil {
		return err
	}
	h.memory, err = os.Open(h.store.Name())
	return err
}

func (f *files) addLayer(t trees, variable, inHome string) error {
	c := f.command
	value := c.Env.Get(variable)
	given := value
	if variable == "GOPATH" {
		given, _, _ = strings.Cut(value, ":")
	}
	others := value[len(given):]
	if given == "" && inHome != "" {
		given = filepath.Join(c.Env.Get("HOME"), inHome)
	}
	dir := resolved(given)
	isUnused := !filepath.IsAbs(given) && variable != "HOME"
	if isUnused || c.Strict.CanWrite(given) || withinAny(dir, f.home.dirs()) || within(given, ownDir) {
		return nil
	}
	var s unix.Stat_t
	isUsers := filepath.IsAbs(given) && unix.Stat(dir, &s) == nil && s.Uid == c.User.Uid
	if isUsers {
		err := f.cover(t, dir, func(lower *os.File) (*os.File, error) { return f.newLayer(lower, variable) })
		if err == nil {
			return nil
		}
		if variable == "HOME" { // an empty one would lack the user's settings
			warn(fmt.Sprintf("the command's home is read-only, because it takes no overlay (%v)", err))
			return nil
		}
	}
	empty := layer{dir: ownDir + "/" + variable, variable: variable}
	upper, err := f.home.newDir(c.User.Uid, c.User.Gid, 0o700)
	if err != nil {
		return err
	}
	empty.upper = filepath.Base(upper)
	f.home.layers = append(f.home.layers, empty)
	c.Env = c.Env.With(variable, empty.dir+others)
	return t.clone(resolved(upper), empty.dir)
}

func (f *files) newLayer(lower *os.File, variable string) (*os.File, error) {
	s, err := ownerOf(lower)
	if err != nil || s.Uid != f.command.User.Uid || s.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil, errors.Join(err, os.ErrPermission)
	}
	// An overlay reads with root's rights, which NFS and FUSE may refuse.
	if err := unix.Access(lower.Name(), unix.W_OK); err != nil && !errors.Is(err, unix.EROFS) {
		return nil, err
	}
	upper, errUpper := f.home.newDir(s.Uid, s.Gid, uint32(s.Mode)&0o7777)
	work, errWork := f.home.newDir(0, 0, 0o700)
	host, errHost := cloneTree(lower.Name(), 0)
	if err := errors.Join(errUpper, errWork, errHost); err != nil {
		return nil, err
	}
	tree, err := newTree("overlay", map[string]string{
		"lowerdir":     pathAt(descriptor(lower), "."),
		"upperdir":     upper,
		"workdir":      work,
		"redirect_dir": "on", // else rename(2) fails for the user's directories
		"volatile":     "",   // else the end would wait for a sync of the whole disk
	})
	if err != nil {
		host.Close()
		return nil, err
	}
	f.home.layers = append(f.home.layers, layer{lower.Name(), variable, filepath.Base(upper), host})
	return tree, nil
}

func (h *home) newDir(user, group, mode uint32) (string, error) {
	dir, err := os.MkdirTemp(h.store.Name(), "")
	if err != nil {
		return "", err
	}
	return dir, errors.Join(os.Chown(dir, int(user), int(group)), unix.Chmod(dir, mode))
}

func (h *home) dirs() (all []string) {
	for _, l := range h.layers {
		all = append(all, l.dir)
	}
	return all
}

// dropped returns the changed paths that will not last.
func (h *home) dropped() (paths []string) {
	store := cmp.Or(h.memory, h.store)
	for _, l := range h.layers {
		changes := layers.Layer{Upper: pathAt(descriptor(store), l.upper), Lower: os.DevNull}
		if l.host != nil {
			changes.Lower = pathAt(descriptor(l.host), "")
		}
		for _, k := range h.kept {
			changes.Kept = append(changes.Kept, strings.TrimPrefix(k.path, l.dir+"/"))
		}
		for _, path := range changes.Changes() {
			if l.variable == "HOME" || within(path, "bin") { // a tool's directory has only caches and programs
				paths = append(paths, filepath.Join(l.dir, path))
			}
		}
	}
	return paths
}

// finish keeps what the user has named, and tells what it drops. All processes of the command must have ended.
func (h *home) finish(c *Command) (err error) {
	for _, k := range h.kept {
		err = errors.Join(err, k.finish(&c.User))
	}
	paths := h.dropped()
	if len(paths) == 0 {
		return err
	}
	cure := "add"
	for _, path := range paths[:min(len(paths), mostNames)] {
		cure += " --allow-write " + quote.Word(path)
	}
	if slices.ContainsFunc(paths, func(path string) bool { return within(path, ownDir) }) {
		cure = "write to the working directory"
	}
	names := someOf(paths, quote.Word)
	fmt.Fprintf(os.Stderr, "mknetd: note: dropped the command's changes to %s. To keep them, %s\n", names, cure)
	return err
}

// remove leaves nothing for the sweep of mknetd.
func (h *home) remove() {
	if h.outer != nil {
		_ = os.RemoveAll(pathAt(descriptor(h.outer), filepath.Base(h.store.Name()))) // the sweep tries again
	}
}
