// Package fspath compares, resolves and reads paths that an untrusted command may have prepared.
package fspath

import (
	"path/filepath"
	"slices"
	"strings"
)

// Within reports whether path is dir, or lies below it.
func Within(path, dir string) bool {
	rest, hasPrefix := strings.CutPrefix(path, strings.TrimSuffix(dir, "/"))
	return hasPrefix && (rest == "" || rest[0] == '/')
}

// WithinAny reports whether path is Within one of dirs.
func WithinAny(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return Within(path, dir) })
}

// HoldsAny reports whether one of paths is Within dir.
func HoldsAny(dir string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return Within(path, dir) })
}

// Outermost sorts paths, and drops those that lie in others.
func Outermost(paths []string) (outer []string) {
	for _, path := range slices.Sorted(slices.Values(paths)) {
		if !WithinAny(path, outer) {
			outer = append(outer, path)
		}
	}
	return outer
}

// Upwards returns a path and the directories above it, the nearest first.
func Upwards(path string) []string {
	if filepath.Dir(path) == path {
		return []string{path}
	}
	return append([]string{path}, Upwards(filepath.Dir(path))...)
}
