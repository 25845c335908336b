package copyback

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Merge moves a new file or tree to target, on the same mount. If target has become a directory meanwhile, it gets the
// entries that it lacks. If both have a different file with one name, nothing moves: half of a repository is of no use.
func Merge(staged, target string) error {
	names, err := missingIn(staged, target, ".")
	if err != nil {
		return err
	}
	for _, name := range names {
		from := filepath.Join(staged, name)
		to := filepath.Join(target, name)
		err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
		if errors.Is(err, unix.EINVAL) { // NFS and eCryptfs lack the flag
			err = unix.Rename(from, to)
		} else if errors.Is(err, unix.EEXIST) { // another command has been faster
			err = Merge(from, to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// missingIn returns the outermost paths at rel that only staged has.
func missingIn(staged, target, rel string) (names []string, _ error) {
	from := filepath.Join(staged, rel)
	to := filepath.Join(target, rel)
	ours, err := os.Lstat(from)
	if err != nil {
		return nil, err
	}
	theirs, err := os.Lstat(to)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return []string{rel}, nil
	case err != nil:
		return nil, err
	case isSame(from, to):
		return nil, nil
	case !ours.IsDir() || !theirs.IsDir():
		return nil, ErrConflict
	}
	entries, err := os.ReadDir(from)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		inner, err := missingIn(staged, target, filepath.Join(rel, e.Name()))
		if err != nil {
			return nil, err
		}
		names = append(names, inner...)
	}
	return names, nil
}

// isSame reports whether two paths are equal files, or equal symbolic links.
func isSame(a, b string) bool {
	if link, err := os.Readlink(a); err == nil {
		other, _ := os.Readlink(b) // empty if it is no link
		return link == other
	}
	first, firstErr := contentAt(a)
	second, secondErr := contentAt(b)
	return firstErr == nil && secondErr == nil && first == second
}
