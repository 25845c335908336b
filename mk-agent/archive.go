package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
)

// checkArchives returns an error of one line if the kernel has unpacked only a part of an archive. The first
// call must come while the initramfs is the root, and as full as the kernel has left it. Later calls
// repeat its result. Package childboot defines the marks that it reads.
func checkArchives() error { return checkArchivesOnce() }

var checkArchivesOnce = sync.OnceValue(func() error { return checkArchivesIn(childboot.Archives, isFull("/")) })

func checkArchivesIn(dir string, full bool) error {
	archives, err := listArchives(dir)
	if err != nil {
		return err
	}
	complete := true
	memoryMiB := 0
	for _, archive := range archives {
		mark, whole := readMarks(archive)
		complete = complete && whole
		memoryMiB += mark.MemoryMiB
	}
	switch {
	case complete:
		return nil
	case full:
		return fmt.Errorf("the initramfs does not fit into the child's memory: give the child more, at least %d MiB",
			memoryMiB)
	}
	return fmt.Errorf("the file of the initramfs is truncated or damaged: make or copy it again, "+
		"and give the child at least %d MiB of memory", memoryMiB)
}

// listArchives returns the directory of each archive below dir.
func listArchives(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var dirs []string
	for _, entry := range entries {
		dirs = append(dirs, filepath.Join(dir, entry.Name()))
	}
	return dirs, err
}

// readMarks returns an archive's first mark, and reports whether the last one matches it.
func readMarks(dir string) (mark childboot.Mark, whole bool) {
	first, err := os.ReadFile(filepath.Join(dir, childboot.FirstMark))
	if err != nil || json.Unmarshal(first, &mark) != nil {
		return mark, false
	}
	last, err := os.ReadFile(filepath.Join(dir, childboot.LastMark))
	return mark, err == nil && bytes.Equal(first, last)
}

// isFull reports whether a file system has no block or no inode left. A ramfs counts neither.
func isFull(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Blocks > 0 && (st.Bfree == 0 || st.Ffree == 0)
}
