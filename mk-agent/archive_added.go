package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"mknet/internal/child/childboot"
	"mknet/mk-agent/internal/mounts"
)

// addedFiles returns the files that the user has added to the archives, without the libraries and
// interpreters that came with them. Call it while the initramfs is the root.
func addedFiles() ([]mounts.File, error) {
	archives, err := listArchives(childboot.Archives)
	if err != nil {
		return nil, err
	}
	var files []mounts.File
	for _, archive := range archives {
		text, err := os.ReadFile(filepath.Join(archive, childboot.Added))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		more, err := parseAdded(string(text))
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	return files, nil
}

func parseAdded(text string) ([]mounts.File, error) {
	var files []mounts.File
	var addition mounts.File
	for _, path := range strings.FieldsFunc(text, func(r rune) bool { return r == 0 }) {
		if !filepath.IsAbs(path) {
			files = append(files, mounts.File{
				Source: filepath.Join(addition.Source, path),
				Target: filepath.Join(addition.Target, path),
			})
			continue
		}
		// Later, an absolute link would lead into the new root.
		source, err := filepath.EvalSymlinks(path)
		if err != nil {
			return nil, fmt.Errorf("the initramfs lacks the added file %q: %w", path, err)
		}
		addition = mounts.File{Source: source, Target: path}
		files = append(files, addition)
	}
	return files, nil
}
