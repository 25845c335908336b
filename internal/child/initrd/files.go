package initrd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"mknet/internal/child/childboot"
)

// reserved has the directories that mk-agent owns or mounts.
var reserved = []string{filepath.Dir(childboot.Agent), "/dev", "/proc", "/sys"}

func isReserved(path string) bool {
	return slices.ContainsFunc(reserved, func(dir string) bool { return strings.HasPrefix(path, dir+"/") })
}

func reservedError(path string) error {
	return fmt.Errorf("%q would be in a directory of mk-agent (%s)\n  -> choose another place with --add PATH=TARGET",
		path, strings.Join(reserved, ", "))
}

// absolute is filepath.Abs, but keeps "..", whose meaning depends on the links before it.
func absolute(path string) (string, error) {
	if filepath.IsAbs(path) {
		return path, nil
	}
	dir, err := os.Getwd()
	return dir + "/" + strings.TrimPrefix(path, "./"), err
}

// addition is one --add.
type addition struct {
	source string // absolute
	target string // empty for the host's own path
	info   fs.FileInfo
}

// parseAddition splits at the last "=/", so a path may contain "=".
func parseAddition(text string) (addition, error) {
	var add addition
	source := text
	if i := strings.LastIndex(text, "=/"); i >= 0 {
		source = text[:i]
		add.target = filepath.Clean(text[i+1:])
	}
	var err error
	add.info, err = os.Stat(source)
	if errors.Is(err, fs.ErrNotExist) {
		return add, fmt.Errorf("%w\n  -> give PATH or PATH=TARGET, where PATH exists and TARGET begins with /", err)
	}
	if err != nil {
		return add, err
	}
	if isSpecial(add.info) {
		return add, errors.New("it is neither a file nor a directory\n  -> save its content in a file, and add that")
	}
	if !add.info.IsDir() && strings.HasSuffix(text, "/") { // into that directory, as with cp(1)
		add.target = filepath.Join(add.target, filepath.Base(source))
	}
	add.source, err = absolute(source)
	return add, err
}

func (a *Archive) addFiles() error {
	var programs []addition
	for _, text := range a.options.Add {
		add, err := parseAddition(text)
		if err != nil {
			return fmt.Errorf("--add %q: %w", text, err)
		}
		add.target, err = a.addAddition(add)
		if err != nil {
			return fmt.Errorf("--add %q: %w", text, err)
		}
		a.warnOfRelativePath(text, add.target)
		if !add.info.IsDir() {
			programs = append(programs, add)
		}
	}
	a.warnOfLostFiles()
	// Libraries come last, because an addition may bring its own.
	for _, add := range programs {
		if err := a.addDependencies(add.source, add.target); err != nil {
			return err
		}
	}
	return nil
}

// warnOfLostFiles names the additions that the child's programs may not see.
func (a *Archive) warnOfLostFiles() {
	if a.tree.find("/etc/resolv.conf") != nil {
		a.warn("mk-agent will replace the added /etc/resolv.conf: the host chooses the child's DNS servers")
	}
	if len(a.added) > 0 && a.options.Append && len(a.options.Command) == 0 {
		a.warn("the archive has no /init, so the added files stay behind if your init switches to another root")
	}
}

// record notes a path for childboot.Added.
func (a *Archive) record(path string) { a.added = append(append(a.added, path...), 0) }

// warnOfRelativePath warns if an argument of the command names an addition as the host's shell does.
func (a *Archive) warnOfRelativePath(text, target string) {
	path := filepath.Clean(text)
	if len(a.options.Command) == 0 || filepath.IsAbs(path) || filepath.Join("/", path) == target {
		return
	}
	for _, word := range a.options.Command[1:] {
		if strings.HasPrefix(filepath.Clean(word)+"/", path+"/") {
			a.warn("the command starts in /, so it will not find %q: the child has %q at %q", word, text, target)
		}
	}
}

// addAddition returns the path in the child.
func (a *Archive) addAddition(add addition) (string, error) {
	if os.SameFile(add.info, a.options.Output) {
		return "", errors.New("it is the output\n  -> write the archive to another file")
	}
	if add.target == "" && a.options.Append {
		add.target = filepath.Clean(add.source) // the host's links might replace the image's
	}
	if add.target != "" {
		a.record(add.target)
		return add.target, a.addAt(add.source, add.target)
	}
	path, err := a.addHostPath(add.source)
	if err != nil {
		return "", err
	}
	// An image need not have the host's links, so it gets the file under the name that the user knows.
	if given := filepath.Clean(add.source); a.tree.find(given) == a.tree.find(path) {
		a.record(given)
	} else {
		a.record(path)
	}
	if !add.info.IsDir() {
		return path, nil
	}
	dir, err := hostEntry(path, path)
	if err != nil {
		return "", err
	}
	if e := a.tree.find(path); e != nil && !e.placed { // the archive has no entry for /
		e.copyAttributes(dir)
	}
	return path, a.addContents(path, path, "", false)
}

// addAt adds a file or a directory at a path of the user's choice.
func (a *Archive) addAt(source, target string) error {
	e, err := hostEntry(target, source)
	if err != nil {
		return err
	}
	e.placed = true
	if err := a.put(e); err != nil {
		return err
	}
	if !e.isDirectory() {
		return nil
	}
	return a.addContents(source, target, "", true)
}

func (a *Archive) put(e *entry) error {
	if isReserved(a.tree.key(e.path)) {
		return reservedError(e.path)
	}
	return a.tree.put(e)
}

// addContents adds all below a directory as it is: links stay links, and programs get no libraries.
// relative is the directory's path in its addition.
func (a *Archive) addContents(source, target, relative string, placed bool) error {
	files, err := os.ReadDir(source)
	if err != nil {
		return err
	}
	for _, file := range files {
		from := source + "/" + file.Name()
		to := filepath.Join(target, file.Name())
		e, err := a.contentEntry(from, to)
		if err != nil {
			return err
		}
		if e == nil {
			continue
		}
		e.placed = placed
		if err := a.put(e); err != nil {
			return err
		}
		// A root file system has /dev and the like, but the child gets its own.
		if slices.Contains(reserved, to) {
			if inside, _ := os.ReadDir(from); len(inside) > 0 {
				a.warn("the archive lacks the files in %q, because mk-agent provides %s", from, to)
			}
			continue
		}
		name := filepath.Join(relative, file.Name())
		a.record(name)
		if e.isDirectory() {
			if err := a.addContents(from, to, name, placed); err != nil {
				return err
			}
		}
	}
	return nil
}

// contentEntry returns nil for a file that stays out.
func (a *Archive) contentEntry(source, target string) (*entry, error) {
	info, err := os.Lstat(source)
	switch {
	case err != nil:
		return nil, err
	case os.SameFile(info, a.options.Output):
		return nil, nil
	case info.Mode()&fs.ModeSocket != 0:
		a.warn("%q is a socket, so the archive lacks it", source)
		return nil, nil
	case info.Mode()&fs.ModeSymlink != 0:
		return hostLink(target, source)
	}
	e, err := hostEntry(target, source)
	if err != nil {
		return nil, err
	}
	if stat := info.Sys().(*syscall.Stat_t); info.Mode().IsRegular() && stat.Nlink > 1 {
		e.inode = inode{device: stat.Dev, number: stat.Ino}
	}
	return e, nil
}

// addHostPath adds each directory and link on the way to a file, and the file. It returns the
// path of the file's entry.
//
// That path keeps a link such as /lib -> usr/lib. If an earlier archive has a directory /lib with
// files, the kernel cannot make the link, and the loader still finds /lib/libc.so.6 there.
func (a *Archive) addHostPath(path string) (string, error) {
	if _, err := os.Stat(path); err != nil { // also ends a loop of links
		return "", err
	}
	current := "/"
	for _, name := range strings.Split(path, "/") {
		var err error
		switch name {
		case "", ".":
		case "..":
			current, err = filepath.EvalSymlinks(current + "/..")
		default:
			current, err = a.addHostName(filepath.Join(current, name))
		}
		if err != nil {
			return "", err
		}
	}
	return current, nil
}

// addHostName adds the last name of path, and returns the path at which the way goes on.
func (a *Archive) addHostName(path string) (string, error) {
	link, err := os.Readlink(path)
	if err != nil { // no link
		e, err := hostEntry(path, path)
		if err != nil {
			return "", err
		}
		if e.isDirectory() {
			e.mtime = 0 // files that the archive lacks change it, as in /tmp
		}
		return path, a.put(e)
	}
	target := link
	if !filepath.IsAbs(link) {
		target = filepath.Dir(path) + "/" + link
	}
	target, err = a.addHostPath(target)
	if err != nil {
		return "", err
	}
	if old := a.tree.byPath[a.tree.key(path)]; old != nil && old.isDirectory() {
		return path, nil // an earlier TARGET has made a directory, which serves as well
	}
	e, err := hostLink(path, path)
	if err != nil {
		return "", err
	}
	if err := a.put(e); err != nil {
		return "", err
	}
	// cpio(1) would follow any other link out of the directory into which it unpacks.
	if e := a.tree.find(path); e != nil && e.isDirectory() && filepath.IsLocal(link) {
		return path, nil
	}
	return target, nil
}
