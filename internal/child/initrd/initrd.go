// Package initrd builds the initramfs of a child kernel: mk-agent, kernel modules, and a command
// with its libraries. Package childboot defines the layout.
//
// Plan reads and checks all input, so bad input ends before Write has written a byte. The
// package only reads the programs that it packs and never runs them, as ldd would: a program
// that needs a kernel of its own may be hostile.
package initrd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
)

// Options say what goes into an archive.
type Options struct {
	Agent   string   // path of mk-agent on this host
	Command []string // may be empty
	Jobs    bool     // the agent takes a job of the host
	Add     []string // each is PATH or PATH=TARGET
	// Append is for an image with its own files. The archive gets neither the host's program for
	// Command nor libraries, has /init only with a Command or Jobs, and is compressed.
	Append bool

	Kernel    string   // a release or a directory of modules; empty for the running kernel
	Modules   []string // names or files, in addition to TUN and vsock
	NoModules bool
	// OnlyVhostPCI leaves out the drivers for virtio-mmio, the virtio console and a NIC, because the machine has none.
	OnlyVhostPCI bool

	// Output is the file that gets the archive, or nil. An added directory may contain it.
	Output fs.FileInfo
}

// Archive is a checked list of files.
type Archive struct {
	// Warnings are for the user.
	Warnings []string

	options Options
	tree    tree
	// essential is the number of entries at the start of the tree that bring a child online. They
	// survive if the kernel cannot unpack the rest, so that the agent can report that.
	essential int
	memoryMiB int
	added     []byte // the content of childboot.Added
}

// childPath has the directories in which a child looks for a command.
var childPath = []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}

// Plan collects the files of an archive.
func Plan(options Options) (*Archive, error) {
	a := &Archive{options: options}
	for _, step := range []func() error{a.addAgent, a.addModules} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	a.essential = len(a.tree.entries)
	for _, step := range []func() error{a.addFiles, a.addCommand, a.addMarks} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return a, nil
}

func (a *Archive) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !slices.Contains(a.Warnings, text) { // an added program may also be the command
		a.Warnings = append(a.Warnings, text)
	}
}

func (a *Archive) addAgent() error {
	agent, err := hostEntry(childboot.Agent, a.options.Agent)
	if err != nil {
		return fmt.Errorf("read mk-agent: %w", err)
	}
	agent.copyAttributes(&entry{mode: unix.S_IFREG | 0o755}) // always root's, with a fixed time
	// The kernel opens the console for the first process, before that can mount /dev.
	console := &entry{
		path:   "/dev/console",
		mode:   unix.S_IFCHR | 0o600,
		device: unix.Mkdev(5, 1),
	}
	// If the console's driver is a module, that fails. Go then opens /dev/null before main, or aborts.
	null := &entry{
		path:   "/dev/null",
		mode:   unix.S_IFCHR | 0o666,
		device: unix.Mkdev(1, 3),
	}
	entries := []*entry{directoryEntry(filepath.Dir(childboot.Agent)), console, null, agent}
	if !a.options.Append || len(a.options.Command) > 0 || a.options.Jobs {
		entries = append(entries, linkEntry(childboot.Init, childboot.Agent))
	}
	if a.options.Jobs {
		entries = append(entries, dataEntry(childboot.Jobs, nil))
	}
	for _, e := range entries {
		if err := a.tree.put(e); err != nil {
			return err
		}
	}
	return a.addDependencies(a.options.Agent, childboot.Agent)
}

// addCommand comes after addFiles, which may have brought the program.
func (a *Archive) addCommand() error {
	command := slices.Clone(a.options.Command)
	if len(command) == 0 {
		return nil
	}
	if command[0] == "" {
		return errors.New("the command is empty\n  -> name a program after --")
	}
	for _, word := range command {
		if !utf8.ValidString(word) {
			return fmt.Errorf("the command's word %q is not UTF-8\n  -> put the command into a script, and name that", word)
		}
	}
	if !a.options.Append {
		program, err := a.addProgram(command[0])
		if err != nil {
			return err
		}
		command[0] = program
	}
	text, err := json.Marshal(command)
	if err != nil {
		return err
	}
	a.tree.entries = slices.Insert(a.tree.entries, a.essential, dataEntry(childboot.Command, append(text, '\n')))
	return nil
}

// addProgram adds the program of the command, and returns the name by which the child finds it.
func (a *Archive) addProgram(name string) (string, error) {
	if added := a.findAdded(name); added != nil {
		if added.source == "" {
			return name, nil
		}
		if added.mode&0o111 == 0 {
			return "", fmt.Errorf("the command %q is not executable\n  -> run chmod +x on it", added.source)
		}
		return name, a.addDependencies(added.source, added.path)
	}
	found, err := exec.LookPath(name)
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		a.warn("%q is not on this host, so the archive lacks it: the child's image must have it", name)
		return name, nil
	case err != nil:
		return "", fmt.Errorf("%w\n  -> name an executable file; if the child's image has the command, use --append", err)
	}
	found, err = absolute(found)
	if err != nil {
		return "", err
	}
	if err := a.addHostProgram(found); err != nil {
		return "", err
	}
	if !strings.Contains(name, "/") && slices.Contains(childPath, filepath.Dir(found)) {
		return name, nil
	}
	return found, nil
}

// findAdded returns the file of --add PATH=TARGET that the child would run for name, or nil.
func (a *Archive) findAdded(name string) *entry {
	for _, path := range searchPath(name) {
		if e := a.tree.find(path); e != nil && e.placed && !e.isDirectory() {
			return e
		}
	}
	return nil
}

// searchPath returns the paths at which a child looks for a program.
func searchPath(name string) []string {
	if strings.Contains(name, "/") {
		return []string{name}
	}
	var paths []string
	for _, dir := range childPath {
		paths = append(paths, dir+"/"+name)
	}
	return paths
}
