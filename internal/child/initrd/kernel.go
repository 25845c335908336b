package initrd

import (
	"bytes"
	"compress/gzip"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
	"golang.org/x/sys/unix"
)

// kernel is the directory with a kernel's modules. It needs no files of depmod, so an unpacked
// package or a build's output works too.
type kernel struct {
	dir     string
	files   map[string]string // by the module's name
	builtIn map[string]bool
	given   map[string]*module // the files of --module
}

// newKernel returns a kernel without modules. dir is empty if it has no tree.
func newKernel(dir string) *kernel {
	return &kernel{
		dir:     dir,
		files:   map[string]string{},
		builtIn: map[string]bool{},
		given:   map[string]*module{},
	}
}

// findKernel returns the directory for a release, a path, or "" for the running kernel.
func findKernel(name string) (string, error) {
	if name == "" {
		var system unix.Utsname
		if err := unix.Uname(&system); err != nil {
			return "", err
		}
		name = unix.ByteSliceToString(system.Release[:])
	}
	dirs := []string{name}
	if !strings.Contains(name, "/") && name != "." && name != ".." {
		dirs = []string{"/lib/modules/" + name, "/usr/lib/modules/" + name, name}
	}
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err == nil && info.IsDir() {
			return filepath.EvalSymlinks(belowRoot(dir))
		}
	}
	return "", fmt.Errorf("there is no directory of modules at %q\n"+
		"  -> name the child's kernel with --kernel RELEASE or --kernel DIRECTORY;\n"+
		"     if it has TUN and vsock built in, use --no-modules", dirs[0])
}

// belowRoot returns the modules of a root file system or an unpacked package, if it has one
// kernel. Otherwise it returns dir.
func belowRoot(dir string) string {
	for _, modules := range []string{"/lib/modules/", "/usr/lib/modules/"} {
		if releases, _ := os.ReadDir(dir + modules); len(releases) == 1 {
			return dir + modules + releases[0].Name()
		}
	}
	return dir
}

func openKernel(name string) (*kernel, error) {
	dir, err := findKernel(name)
	if err != nil {
		return nil, err
	}
	k := newKernel(dir)
	indexed := k.table("modules.dep")
	// "updates" sorts after "kernel", and so wins, as with depmod.
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if len(indexed) > 0 && path == filepath.Join(dir, "kernel") {
			return fs.SkipDir // it has hundreds of directories, and only the kernel's package writes there
		}
		if name, ok := moduleName(path); ok {
			k.files[name] = path
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// If depmod has run, its choice among files of one name holds.
	for _, words := range indexed {
		path := filepath.Join(dir, strings.TrimSuffix(words[0], ":"))
		if name, ok := moduleName(path); ok {
			k.files[name] = path
		}
	}
	for _, words := range k.table("modules.builtin") {
		if name, ok := moduleName(words[0]); ok {
			k.builtIn[name] = true
		}
	}
	return k, nil
}

// table returns the words of each line of an index. Each index is optional.
func (k *kernel) table(name string) [][]string {
	if k.dir == "" {
		return nil
	}
	text, _ := readRegular(filepath.Join(k.dir, name))
	var rows [][]string
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 0 {
			rows = append(rows, words)
		}
	}
	return rows
}

func (k *kernel) has(name string) bool { return k.builtIn[name] || k.files[name] != "" }

// providers returns the modules that a name or an alias such as crypto-crc32c stands for.
func (k *kernel) providers(name string) []string {
	if k.has(canonical(name)) {
		return []string{canonical(name)}
	}
	var names []string
	for _, words := range k.table("modules.alias") {
		if len(words) == 3 && canonical(words[1]) == canonical(name) {
			names = append(names, canonical(words[2]))
		}
	}
	return names
}

// canonical spells a module's name as the kernel does.
func canonical(name string) string { return strings.ReplaceAll(name, "-", "_") }

func moduleName(path string) (name string, ok bool) {
	for _, suffix := range []string{".ko", ".ko.xz", ".ko.zst", ".ko.gz"} {
		if name, ok := strings.CutSuffix(filepath.Base(path), suffix); ok {
			return canonical(name), true
		}
	}
	return "", false
}

// module is an uncompressed kernel module.
type module struct {
	name          string
	image         []byte
	machine       elf.Machine
	release       string
	modversions   bool
	depends       []string
	before, after []string // soft dependencies: names or aliases
}

// readAhead reads modules and their dependencies in parallel, because xz takes most of the time of
// Plan. It leaves out a module that it cannot read.
func (k *kernel) readAhead(names []string) map[string]*module {
	var (
		readers     sync.WaitGroup
		mu          sync.Mutex
		modules     = map[string]*module{}
		startLocked func(names []string)
	)
	startLocked = func(names []string) {
		for _, name := range names {
			if _, started := modules[name]; started || k.builtIn[name] || k.given[name] != nil {
				continue
			}
			modules[name] = nil
			readers.Go(func() {
				m, err := readModule(k.files[name])
				if err != nil {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				modules[name] = m
				startLocked(m.depends)
			})
		}
	}
	mu.Lock()
	startLocked(names)
	mu.Unlock()
	readers.Wait()
	return modules
}

func readModule(path string) (*module, error) {
	image, err := uncompress(path, maxModuleBytes)
	if err != nil {
		return nil, err
	}
	file, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return nil, errors.New("it is no ELF file") // the library's error has bytes of the file
	}
	section := file.Section(".modinfo")
	if section == nil {
		return nil, errors.New("it has no section .modinfo")
	}
	info, err := section.Data()
	if err != nil {
		return nil, err
	}
	m := &module{image: image, machine: file.Machine}
	for _, field := range strings.Split(string(info), "\x00") {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "vermagic":
			m.release, _, _ = strings.Cut(value, " ")
			m.modversions = strings.Contains(value, " modversions")
		case "name":
			m.name = canonical(value)
		case "depends":
			m.depends = strings.Fields(strings.ReplaceAll(canonical(value), ",", " "))
		case "softdep":
			m.addSoftDependencies(value)
		}
	}
	return m, nil
}

// addSoftDependencies reads a text such as "pre: a b post: c".
func (m *module) addSoftDependencies(text string) {
	list := &m.before
	for _, word := range strings.Fields(text) {
		switch word {
		case "pre:":
			list = &m.before
		case "post:":
			list = &m.after
		default:
			*list = append(*list, word)
		}
	}
}

// uncompress reads a module's file. A kernel may lack the code to uncompress it.
func uncompress(path string, maxBytes int64) ([]byte, error) {
	data, err := readRegular(path)
	if err != nil {
		return nil, err
	}
	var reader io.Reader
	switch filepath.Ext(path) {
	case ".gz":
		reader, err = gzip.NewReader(bytes.NewReader(data))
	case ".xz":
		reader, err = xz.NewReader(bytes.NewReader(data))
	case ".zst":
		reader, err = zstd.NewReader(bytes.NewReader(data), zstd.WithDecoderConcurrency(1)) // starts no goroutine
	default:
		return data, nil
	}
	if err != nil {
		return nil, err
	}
	image, err := io.ReadAll(io.LimitReader(reader, maxBytes+1))
	if int64(len(image)) > maxBytes {
		return nil, fmt.Errorf("it unpacks to more than %d bytes", maxBytes)
	}
	return image, err
}

// maxModuleBytes is more than the largest module with its symbols.
const maxModuleBytes = 1 << 30

// readRegular refuses a device or a pipe, because root may read a user's directory of modules.
func readRegular(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && (!info.Mode().IsRegular() || info.Size() > maxModuleBytes) {
		return nil, errors.New("it is not a regular file of at most 1 GiB")
	}
	return os.ReadFile(path)
}
