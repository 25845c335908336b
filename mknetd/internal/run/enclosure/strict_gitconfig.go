package enclosure

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// gitConfig has the paths in a configuration of git. git itself would name only those includes whose
// condition holds now, and would cost a process for each repository.
type gitConfig struct {
	files     []string // with all includes, also missing ones
	hooks     []string // core.hooksPath
	workTrees []string // core.worktree
}

// gitConfigLine matches a section, a setting, or both. The value ends before a comment.
var gitConfigLine = regexp.MustCompile(`^\s*(?:\[([\w.-]+)(?:\s+".*?")?\])?\s*(?:([\w-]+)\s*=((?:\\.|"(?:\\.|[^"\\])*"|[^"#;\\])*))?`)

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
	unquote := strings.NewReplacer(`\\`, `\`, `\"`, `"`, `"`, "")
	var section string
	for line := range strings.Lines(strings.ReplaceAll(readSmall(path), "\\\n", "")) {
		match := gitConfigLine.FindStringSubmatch(line)
		if match[1] != "" {
			section = match[1]
		}
		value := unquote.Replace(strings.TrimSpace(match[3]))
		if value == "" {
			continue
		}
		switch strings.ToLower(section + "." + match[2]) {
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
	text, _ := io.ReadAll(io.LimitReader(file, 1<<20)) // a part serves too
	return string(text)
}
