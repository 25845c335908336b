package preset

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// FindKernel returns the file of a kernel. name is that file, the directory of an unpacked package, a release in
// /boot, or empty for the host's own.
func FindKernel(name string) (string, error) {
	if name == "" {
		return hostKernel()
	}
	if inBoot := "/boot/vmlinuz-" + name; !strings.Contains(name, "/") && exists(inBoot) {
		return inBoot, nil
	}
	info, err := os.Stat(name)
	if err != nil {
		return "", fmt.Errorf("%w\n  -> name a kernel's file, its unpacked package, or a release in /boot", err)
	}
	if !info.IsDir() {
		return installedOrAbsolute(name)
	}
	found := glob(name, "vmlinuz*", "boot/vmlinuz*", "usr/lib/modules/*/vmlinuz*")
	if len(found) == 0 {
		return "", fmt.Errorf("%q has no file vmlinuz\n  -> name the kernel's file", name)
	}
	return installedOrAbsolute(newest(found))
}

// installedOrAbsolute follows a link such as Ubuntu's /boot/vmlinuz, so that IsInstalled knows its kernel.
func installedOrAbsolute(path string) (string, error) {
	path, err := filepath.Abs(path)
	target, _ := filepath.EvalSymlinks(path) // the caller's open reports an error
	if filepath.Dir(path) == "/boot" && IsInstalled(target) {
		return target, nil
	}
	return path, err
}

// IsInstalled reports whether path is a kernel of this host's packages.
func IsInstalled(path string) bool {
	installed, _ := filepath.Match("/boot/vmlinuz-*", path) // the pattern is valid
	return installed
}

// RunningKernel returns the file of the host's running kernel.
func RunningKernel() (string, error) {
	var system unix.Utsname
	if err := unix.Uname(&system); err != nil {
		return "", err
	}
	release := unix.ByteSliceToString(system.Release[:])
	for _, path := range []string{"/boot/vmlinuz-" + release, "/usr/lib/modules/" + release + "/vmlinuz"} {
		if exists(path) {
			return path, nil
		}
	}
	return "", fmt.Errorf("the running kernel has no file /boot/vmlinuz-%s\n  -> name its file with --kernel", release)
}

// hostKernel takes another installed kernel if the running one has no file, as after an upgrade or in a container.
func hostKernel() (string, error) {
	if path, err := RunningKernel(); err == nil {
		return path, nil
	}
	if others := glob("/boot", "vmlinuz-*"); len(others) > 0 {
		return newest(others), nil
	}
	return "", fmt.Errorf("there is no kernel in /boot for the child\n"+
		"  -> install one (Debian: apt-get install %s; Ubuntu: apt-get install linux-image-virtual), "+
		"or name its file with --kernel",
		cmp.Or(platforms[runtime.GOARCH].kernelPackage, "linux-image-generic"))
}

// Kernel has the facts about a child's kernel. A field is empty if it is unknown.
type Kernel struct {
	Release string
	Modules string // their directory
}

// Describe reads the release of a kernel, and finds its modules.
func Describe(path string, image *os.File) Kernel {
	release := platforms[runtime.GOARCH].releaseOf(path, image)
	return Kernel{Release: release, Modules: findModules(path, image, release)}
}

// findModules returns the directory with the modules of a kernel, or "" if there is none. It looks around the
// kernel's file first, because a host can have another build of the same release.
func findModules(path string, image *os.File, release string) string {
	if release == "" {
		return ""
	}
	dir := filepath.Dir(path)
	if filepath.Base(dir) == release && exists(dir+"/modules.builtin") {
		return dir
	}
	modules := []string{"lib/modules/" + release, "usr/lib/modules/" + release}
	for _, root := range append(append([]string{dir, filepath.Dir(dir)}, glob(dir, "*")...), "/") {
		for _, below := range modules {
			if found := filepath.Join(root, below); belongsTo(found, image) {
				return found
			}
		}
	}
	return ""
}

// belongsTo refuses the directory of a third user, who could make one beside a kernel in /tmp.
func belongsTo(dir string, image *os.File) bool {
	var found, kernel unix.Stat_t
	if unix.Stat(dir, &found) != nil || unix.Fstat(int(image.Fd()), &kernel) != nil {
		return false
	}
	return found.Uid == 0 || found.Uid == kernel.Uid
}

// glob treats no character of dir as a wildcard.
func glob(dir string, patterns ...string) (paths []string) {
	for _, pattern := range patterns {
		found, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		for _, name := range found {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

func newest(paths []string) string {
	latest := paths[0]
	for _, path := range paths[1:] {
		best, bestErr := os.Stat(latest)
		info, err := os.Stat(path)
		if err == nil && (bestErr != nil || info.ModTime().After(best.ModTime())) {
			latest = path
		}
	}
	return latest
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
