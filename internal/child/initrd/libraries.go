package initrd

import (
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// object is a program or a shared library.
type object struct {
	source, target string // on the host, and in the child
	machine        elf.Machine
	class          elf.Class
	interpreter    string
	needed         []string
	noSections     bool        // debug/elf then cannot read what it needs
	runpath        []directory // for its own libraries
	rpath          []directory // also for the libraries of those
}

// directory is a place to look for libraries. The paths differ for $ORIGIN of a moved program.
type directory struct {
	source, target string
	cached         bool   // the loader finds its libraries only through ldCache
	home           string // for a system directory: one that the loader searches without any configuration
}

const ldCache = "/etc/ld.so.cache"

// unwinder is the library that glibc loads at the first pthread_exit, pthread_cancel or backtrace.
const unwinder = "libgcc_s.so.1"

var errNoLibrary = errors.New("this host's loader does not find")

func hasELFMagic(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	magic := make([]byte, len(elf.ELFMAG))
	_, err = io.ReadFull(file, magic)
	return err == nil && string(magic) == elf.ELFMAG
}

// readObject returns nil if the file is not valid ELF.
func readObject(source, target string) *object {
	file, err := elf.Open(source)
	if err != nil {
		return nil
	}
	defer file.Close()
	o := &object{
		source:  source,
		target:  target,
		machine: file.Machine,
		class:   file.Class,
	}
	for _, segment := range file.Progs {
		if segment.Type == elf.PT_INTERP {
			name, _ := io.ReadAll(io.LimitReader(segment.Open(), unix.PathMax)) // a cut name is not found later
			o.interpreter = strings.TrimRight(string(name), "\x00")
		}
	}
	o.noSections = len(file.Sections) == 0
	o.needed, _ = file.ImportedLibraries() // a static program has none
	o.runpath = o.searchDirectories(file, elf.DT_RUNPATH)
	if len(o.runpath) == 0 {
		o.rpath = o.searchDirectories(file, elf.DT_RPATH)
	}
	return o
}

func (o *object) searchDirectories(file *elf.File, tag elf.DynTag) []directory {
	lists, _ := file.DynString(tag)
	var dirs []directory
	for _, dir := range strings.Split(strings.Join(lists, ":"), ":") {
		dir = strings.ReplaceAll(dir, "${ORIGIN}", "$ORIGIN")
		source := strings.ReplaceAll(dir, "$ORIGIN", filepath.Dir(o.source))
		target := strings.ReplaceAll(dir, "$ORIGIN", filepath.Dir(o.target))
		if filepath.IsAbs(source) {
			dirs = append(dirs, directory{source: source, target: target})
		}
	}
	return dirs
}

// addLibraries adds the loader of a program, and the libraries that it will load at the start.
func (a *Archive) addLibraries(source, target string) error {
	// $ORIGIN of a program is the directory of the file itself, not that of a link to it.
	source, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}
	program := readObject(source, a.tree.resolve(target))
	if program == nil {
		if hasELFMagic(source) {
			a.warn("%q is truncated or damaged, so the archive lacks its libraries", source)
		}
		return nil
	}
	if program.interpreter != "" {
		if a.findAdded(program.interpreter) != nil {
			return nil // the user has added a system with its own libraries
		}
		if _, err := a.addHostPath(program.interpreter); err != nil {
			return missingLibrary(program, program.interpreter)
		}
		if program.noSections {
			a.warn("%q has no section headers, so the archive lacks its libraries: name them with --add", source)
		}
	}
	return a.addNeeded(program)
}

// addNeeded searches breadth first, in the order of ld.so(8).
func (a *Archive) addNeeded(program *object) error {
	loaded := map[string]bool{filepath.Base(program.interpreter): true}
	system := systemDirectories(program)
	for queue := []*object{program}; len(queue) > 0; queue = queue[1:] {
		user := queue[0]
		dirs := slices.Concat(user.rpath, system)
		if len(user.runpath) > 0 {
			dirs = slices.Concat(user.runpath, system)
		}
		for _, name := range user.needed {
			if loaded[name] || isMusl(program) && strings.HasPrefix(name, "libc.") { // musl's loader is its libc
				continue
			}
			loaded[name] = true
			library, err := a.addLibrary(user, name, dirs)
			if errors.Is(err, errNoLibrary) && program.interpreter == "" {
				a.warn("%q needs %q, so the program that loads it must bring that", user.source, name)
				continue
			}
			if err != nil {
				return err
			}
			library.rpath = slices.Concat(library.rpath, user.rpath)
			queue = append(queue, library)
		}
	}
	if loaded["libc.so.6"] && !loaded[unwinder] {
		if _, err := a.addLibrary(program, unwinder, system); !errors.Is(err, errNoLibrary) {
			return err
		}
	}
	return nil
}

func (a *Archive) addLibrary(user *object, name string, dirs []directory) (*object, error) {
	if filepath.IsAbs(name) {
		dirs = []directory{{}}
	}
	for _, dir := range dirs {
		source := dir.source + "/" + name
		target := dir.target + "/" + name
		added := a.findAdded(target)
		if added != nil {
			source = added.source
		}
		library := readObject(source, target)
		if library == nil || library.machine != user.machine || library.class != user.class {
			continue
		}
		var err error
		switch {
		case added != nil:
		case source != target:
			err = a.addAt(source, filepath.Clean(target))
		default:
			_, err = a.addHostPath(source)
		}
		if err != nil {
			return nil, err
		}
		// The host's cache does not know an added library, and the child has no path file of musl.
		unlisted := added != nil || isMusl(user)
		switch {
		case unlisted && dir.home != "":
			err = a.linkLibrary(library, dir.home+"/"+name)
		case dir.cached:
			_, err = a.addHostPath(ldCache)
		}
		return library, err
	}
	return nil, missingLibrary(user, name)
}

// linkLibrary lets the loader find a library at path too.
func (a *Archive) linkLibrary(library *object, path string) error {
	if a.tree.find(path) != nil {
		return nil
	}
	link := linkEntry(path, library.target)
	link.placed = true
	return a.put(link)
}

func missingLibrary(user *object, name string) error {
	return fmt.Errorf("%q needs %q, which %w\n"+
		"  -> install it, or add it with --add PATH=/usr/lib/NAME; if the child's image has it, use --append",
		user.source, name, errNoLibrary)
}

func isMusl(o *object) bool {
	isLibc := func(name string) bool { return name == "libc.so" || strings.HasPrefix(name, "libc.musl-") }
	return strings.HasPrefix(filepath.Base(o.interpreter), "ld-musl-") || slices.ContainsFunc(o.needed, isLibc)
}

// systemDirectories returns the directories that the loader of a program searches last.
func systemDirectories(program *object) []directory {
	builtIn := []string{"/lib64", "/usr/lib64", "/lib", "/usr/lib"}
	home := "" // unknown for a library
	if loader, err := filepath.EvalSymlinks(program.interpreter); err == nil && filepath.IsAbs(loader) {
		// Such as /usr/lib/x86_64-linux-gnu.
		home = filepath.Dir(loader)
		builtIn = append([]string{strings.TrimPrefix(home, "/usr"), home}, builtIn...)
	}
	var dirs []directory
	if isMusl(program) {
		home = "/usr/lib"
		builtIn = append(builtIn, "/usr/local/lib")
	} else {
		for _, dir := range configuredDirectories("/etc/ld.so.conf", 0) {
			dirs = append(dirs, directory{source: dir, target: dir, home: home, cached: !slices.Contains(builtIn, dir)})
		}
	}
	for _, dir := range builtIn {
		dirs = append(dirs, directory{source: dir, target: dir, home: home})
	}
	return dirs
}

// configuredDirectories reads a file of ldconfig(8).
func configuredDirectories(path string, depth int) []string {
	text, err := os.ReadFile(path)
	if err != nil || depth > maxLinks {
		return nil
	}
	var dirs []string
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		if filepath.IsAbs(line) {
			dirs = append(dirs, filepath.Clean(line))
		}
		patterns, includes := strings.CutPrefix(line, "include")
		if !includes {
			continue
		}
		for _, pattern := range strings.Fields(patterns) {
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(filepath.Dir(path), pattern)
			}
			files, _ := filepath.Glob(pattern) // a bad pattern matches nothing
			for _, file := range files {
				dirs = append(dirs, configuredDirectories(file, depth+1)...)
			}
		}
	}
	return dirs
}
