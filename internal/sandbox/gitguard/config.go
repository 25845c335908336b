package gitguard

import (
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitconfig"
)

// gitConfig has the paths in a configuration of git.
type gitConfig struct {
	files     []string // with all includes, also missing ones
	hooks     []string // core.hooksPath
	workTrees []string // core.worktree
	remotes   []string // the URLs
	others    []string // the files of ignore rules, attributes and templates
}

// maxGitConfigs bounds a circle of includes through symbolic links.
const maxGitConfigs = 256

func readGitConfig(home string, paths ...string) gitConfig {
	c := gitConfig{files: paths}
	for i := 0; i < min(len(c.files), maxGitConfigs); i++ {
		c.read(home, c.files[i], fspath.ReadSmall(c.files[i]))
	}
	return c
}

func (c *gitConfig) read(home, path, text string) {
	for _, line := range gitconfig.Parse(text) {
		value := line.Value
		if value == "" {
			continue
		}
		switch line.Section + "." + line.Key {
		case "core.hookspath":
			c.hooks = append(c.hooks, value)
		case "core.excludesfile", "core.attributesfile", "commit.template", "init.templatedir":
			c.others = append(c.others, value)
		case "core.worktree":
			c.workTrees = append(c.workTrees, value)
		case "remote.url", "remote.pushurl", "submodule.url":
			c.remotes = append(c.remotes, strings.TrimPrefix(value, "file://"))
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
	if rest, ok := strings.CutPrefix(path, "~"); ok {
		name, rest, _ := strings.Cut(rest, "/")
		if other, err := user.Lookup(name); err == nil {
			home = other.HomeDir
		} // else it may be the command's own user, from a directory service
		return filepath.Join(home, rest)
	}
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(fspath.Resolved(base), path)
}

// settingOf returns the last value of a setting in one file.
func settingOf(path, name string) (value string, isSet bool) {
	for _, line := range gitconfig.Parse(fspath.ReadSmall(path)) {
		if line.Name() == name {
			value = line.Value
			isSet = true
		}
	}
	return value, isSet
}

// readsWorktreeConfig reports whether git reads the file config.worktree of a Git directory.
func readsWorktreeConfig(dir string) bool {
	value, isSet := settingOf(commonDir(dir)+"/config", "extensions.worktreeconfig")
	return isSet && value != "false"
}
