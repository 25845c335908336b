package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// Modules are those of a child's kernel. The sandbox shows them in /lib/modules, also if the kernel is not installed.
type Modules struct {
	Dir    string // has the name of the release; empty if there are none
	Depmod string // if set, this program makes their index, which an unpacked package lacks

	index string // leads to the tmpfs for that index
}

// depmodInputs come with a kernel. depmod makes the other files modules.*.
var depmodInputs = []string{"modules.order", "modules.builtin", "modules.builtin.modinfo"}

// place returns the path at which modprobe looks for the modules.
func (m Modules) place() string {
	return filepath.Join(fspath.Resolved("/lib/modules"), filepath.Base(m.Dir))
}

// showModules mounts the modules at their place. The host's mounts must be read-only by now.
func (f *files) showModules() error {
	if f.command.VMM == nil || f.command.VMM.Modules.Dir == "" {
		return nil
	}
	m := &f.command.VMM.Modules
	source := fspath.Resolved(m.Dir)
	hides := func(r plan.Row) bool {
		return r.Kind == plan.Hidden && !r.IsData && (fspath.Within(source, r.Path) || fspath.Within(r.Path, source))
	}
	if slices.ContainsFunc(f.facts.Wanted, hides) {
		return errors.New("they are hidden")
	}
	if source != m.place() {
		if err := f.addDirectory(m.place()); err != nil {
			return err
		}
		if err := bindModules(source, m.place()); err != nil {
			return err
		}
	}
	if m.Depmod == "" {
		return nil
	}
	var outputs []string
	for _, e := range fspath.Entries(source) {
		if strings.HasPrefix(e.Name(), "modules.") && !slices.Contains(depmodInputs, e.Name()) {
			outputs = append(outputs, e.Name())
		}
	}
	if err := f.mirrorWithout(m.place(), outputs...); err != nil {
		return err
	}
	index := f.mirrors[len(f.mirrors)-1].own
	m.index = fspath.Of(index)
	return errors.Join(os.Chown(m.index, 0, 0), os.Chmod(m.index, 0o755))
}

// bindModules mounts only a directory of modules, because another job can lead their path to any place.
func bindModules(source, target string) error {
	tree, err := cloneTree(source, 0)
	if err != nil {
		return err
	}
	isThere := func(name string) bool { return fspath.Exists(fspath.Of(tree) + "/" + name) }
	if !slices.ContainsFunc(depmodInputs, isThere) {
		tree.Close()
		return fmt.Errorf("%q has no file %s", source, depmodInputs[0])
	}
	return attach(tree, target)
}

// addDirectory makes an empty directory in the read-only files of the host.
func (f *files) addDirectory(path string) error {
	above := fspath.Nearest(filepath.Dir(path))
	if above == "/" {
		return errors.New("the host has no /lib")
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(path, above+"/"), "/")
	if err := f.mirrorWithout(above, name); err != nil {
		return err
	}
	return os.MkdirAll(path, 0o755)
}

// mirrorWithout puts a mirror on a directory, and leaves some names free in it.
func (f *files) mirrorWithout(dir string, names ...string) error {
	v := &view{own: map[string]string{}}
	for _, name := range names {
		v.own[filepath.Join(dir, name)] = ""
	}
	m, err := newMirror(v, dir, unix.AT_FDCWD, unix.AT_FDCWD, dir)
	if err != nil {
		return err
	}
	f.mirrors = append(f.mirrors, m)
	return m.update(nil)
}

// indexModules runs depmod as the user, and confined, because an earlier job may have written the modules.
func (c Command) indexModules() error {
	m := c.VMM.Modules
	if m.index == "" {
		return nil
	}
	if err := os.Chown(m.index, int(c.User.Uid), -1); err != nil {
		return err
	}
	depmod := exec.Command(m.Depmod, "-a", "--", filepath.Base(m.Dir))
	depmod.SysProcAttr = c.processAttributes().Sys
	if said, err := depmod.CombinedOutput(); err != nil {
		warn(fmt.Sprintf("the child cannot load modules, because depmod has failed: %v: %.300q", err, bytes.TrimSpace(said)))
	}
	return os.Chown(m.index, 0, -1)
}
