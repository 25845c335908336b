package initrd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"mknet/internal/child/childboot"
	"mknet/internal/text/lazyre"
)

// validModuleName also keeps a name from leaving its directory in the archive.
var validModuleName = lazyre.New(`^\w[\w.,+]{0,63}$`)

// takeFiles adds the files among the values of --module to the kernel, and returns the values with a
// module's name in place of each file. A file replaces the kernel's module of the same name.
func (k *kernel) takeFiles(values []string) ([]string, error) {
	names := slices.Clone(values)
	for i, value := range values {
		if !k.isFile(value) {
			if _, hasSuffix := moduleName(value); hasSuffix && len(k.providers(value)) == 0 {
				return nil, fmt.Errorf("--module %q: there is no such file\n"+
					"  -> check the path; name a module of the kernel without .ko", value)
			}
			continue
		}
		m, err := readModuleFile(value)
		if unreadable, ok := errors.AsType[*os.PathError](err); ok {
			return nil, fmt.Errorf("--module %q cannot be read: %w\n  -> check its path and permissions",
				value, unreadable.Err)
		}
		if err != nil {
			return nil, fmt.Errorf("--module %q is no kernel module: %w\n"+
				"  -> give the .ko file that the module's build has made, or a .ko.gz, .ko.xz or .ko.zst", value, err)
		}
		if k.builtIn[m.name] {
			return nil, fmt.Errorf("--module %q cannot replace %s, which is built into the kernel\n"+
				"  -> leave out that file, or name the child's kernel with --kernel", value, m.name)
		}
		if other := k.given[m.name]; other != nil && !bytes.Equal(other.image, m.image) {
			return nil, fmt.Errorf("%q and %q are both the module %s\n  -> leave out one of them",
				k.files[m.name], value, m.name)
		}
		k.given[m.name] = m
		k.files[m.name] = value
		names[i] = m.name
	}
	return names, nil
}

// isFile reports whether a value of --module is the path of a file. The kernel's names come first,
// because an alias such as devname:net/tun looks like a path.
func (k *kernel) isFile(value string) bool {
	_, hasSuffix := moduleName(value)
	looksLikePath := hasSuffix || strings.Contains(value, "/")
	if !looksLikePath || len(k.providers(value)) > 0 {
		return false
	}
	_, err := os.Stat(value)
	return !errors.Is(err, os.ErrNotExist)
}

// readModuleFile reads a module from outside the kernel's tree. Dependencies and parameters use the
// name in its .modinfo, which stays if the file is renamed.
func readModuleFile(path string) (*module, error) {
	m, err := readModule(path)
	if err != nil {
		return nil, err
	}
	if m.release == "" {
		return nil, errors.New("it has no vermagic") // as daxfs.o, which lies beside daxfs.ko
	}
	fileName, _ := moduleName(path)
	m.name = cmp.Or(m.name, fileName)
	if !validModuleName().MatchString(m.name) {
		return nil, fmt.Errorf("its name %.80q is not valid", m.name)
	}
	return m, nil
}

// checkModuleFiles compares the architecture and release of each given file with the child's.
func (a *Archive) checkModuleFiles(k *kernel) error {
	if len(k.given) == 0 {
		return nil
	}
	const rebuild = "\n  -> build it with the headers of the child's kernel, or name that kernel with --kernel"
	names := slices.Sorted(maps.Keys(k.given))
	reference := cmp.Or(k.anyOwnModule(), k.given[names[0]])
	machine := reference.machine
	if agent := readObject(a.options.Agent, childboot.Agent); agent != nil {
		machine = agent.machine
	}
	for _, name := range names {
		m := k.given[name]
		if m.machine != machine {
			return fmt.Errorf("--module %q is for the architecture %s, but the child has %s"+rebuild,
				k.files[name], m.machine, machine)
		}
		if m.release == reference.release {
			continue
		}
		mismatch := fmt.Sprintf("--module %q is for Linux %q, but the child's other modules are for %q",
			k.files[name], m.release, reference.release)
		// With CONFIG_MODVERSIONS the kernel ignores the release (same_magic, kernel/module/version.c).
		if !m.modversions || !reference.modversions {
			return errors.New(mismatch + rebuild)
		}
		a.warn("%s: it loads only if both kernels have the same symbol versions", mismatch)
	}
	return nil
}

// anyOwnModule returns a module of the kernel's tree, or nil if it has none. It prefers those that
// each archive has, because the tree may also hold modules of other releases, as in weak-updates.
func (k *kernel) anyOwnModule() *module {
	for _, name := range slices.Concat([]string{"tun"}, transports, slices.Sorted(maps.Keys(k.files))) {
		if k.given[name] != nil {
			continue
		}
		if m, err := readModule(k.files[name]); err == nil {
			return m
		}
	}
	return nil
}

// addOnlyModuleFiles adds the files of --module under --no-modules, where the kernel has no tree.
func (a *Archive) addOnlyModuleFiles() error {
	if a.options.Kernel != "" {
		return errors.New("--no-modules contradicts --kernel\n  -> leave out one of them")
	}
	k := newKernel("")
	names, err := k.takeFiles(a.options.Modules)
	if err != nil {
		return err
	}
	for _, name := range names {
		m := k.given[name]
		if m == nil {
			return fmt.Errorf("--no-modules contradicts --module %q, which is no file\n"+
				"  -> give the path of a .ko file, or leave out --no-modules", name)
		}
		for _, needed := range m.depends {
			if k.has(needed) {
				continue
			}
			if !a.options.Append {
				return fmt.Errorf("%s needs the module %q\n"+
					"  -> give its file with --module too, or leave out --no-modules", name, needed)
			}
			a.warn("%s needs the module %q, so the archive before this one must load it", name, needed)
			k.builtIn[needed] = true // the load order then skips it
		}
	}
	if !a.options.Append {
		return a.putModules(k, names, 1)
	}
	// The agent sorts the modules of joined archives together, and these may need the earlier ones.
	// Among several appended archives, the agent finds the order by trying again.
	const afterEarlierArchive = 5001
	return a.putModules(k, names, afterEarlierArchive)
}
