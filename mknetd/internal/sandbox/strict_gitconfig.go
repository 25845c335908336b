package sandbox

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/gitconfig"
)

// gitConfig has the paths in a configuration of git.
type gitConfig struct {
	files     []string // with all includes, also missing ones
	hooks     []string // core.hooksPath
	workTrees []string // core.worktree
}

// maxGitConfigs bounds a circle of includes through symbolic links.
const maxGitConfigs = 256

func readGitConfig(home string, paths ...string) gitConfig {
	c := gitConfig{files: paths}
	for i := 0; i < min(len(c.files), maxGitConfigs); i++ {
		c.read(home, c.files[i])
	}
	return c
}

func (c *gitConfig) read(home, path string) {
	for _, line := range gitconfig.Parse(readSmall(path)) {
		value := line.Value
		if value == "" {
			continue
		}
		switch line.Section + "." + line.Key {
		case "core.hookspath":
			c.hooks = append(c.hooks, value)
		case "core.worktree":
			c.workTrees = append(c.workTrees, value)
		case "include.path", "includeif.path":
			if included := gitPath(home, filepath.Dir(path), value); !slices.Contains(c.files, included) {
				c.files = append(c.files, included)
			}
		}
	}
}

// gitPath completes a path from one of git's files.
func gitPath(home, base, path string) string {
	path = strings.TrimSpace(path)
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		return filepath.Join(home, rest)
	}
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(resolved(base), path)
}

const maxSmallBytes = 1 << 20

// readSmall returns the beginning of a regular file. It opens no pipe, device or file of /proc, which
// could block. Root reads here, so the text must reach no user.
func readSmall(path string) string {
	handle, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return ""
	}
	defer handle.Close()
	if info, err := handle.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return ""
	}
	file, err := os.Open(fmt.Sprint("/proc/self/fd/", descriptor(handle)))
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, maxSmallBytes)) // a part serves too
	return string(text)
}
