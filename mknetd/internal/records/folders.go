package records

import (
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"mknet/internal/linux/privdir"
	"mknet/spec/endpoint"
)

// Subdir is the folder of the records, below the state directory.
const Subdir = "endpoints"

// folders holds the state directory and the folders below it.
type folders struct {
	mu      sync.Mutex
	lock    *os.File
	opened  []*privdir.Dir             // parents first
	mirrors map[string]*privdir.Mirror // by path
	moved   bool                       // a folder was replaced, and its files are not compared yet
}

func (s *Store) openFolders(dir string) (err error) {
	if err := makePrivate(dir); err != nil {
		return err
	}
	s.folders.mirrors = map[string]*privdir.Mirror{}
	if s.root, err = s.folders.open(dir); err != nil {
		return err
	}
	if s.folders.lock, err = lockFolder(dir); err != nil {
		return err
	}
	if err := s.root.Sweep(time.Now()); err != nil {
		return err
	}
	s.files, err = s.openSubdir(Subdir)
	return err
}

func makePrivate(dir string) error {
	loose, err := CheckDir(dir)
	if loose {
		err = os.Chmod(dir, 0o700)
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (f *folders) open(path string) (*privdir.Dir, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, err := privdir.Open(path, true)
	if err == nil {
		f.opened = append(f.opened, d)
	}
	return d, err
}

func (s *Store) openSubdir(name string) (*privdir.Dir, error) {
	d, err := s.folders.open(s.root.Path() + "/" + name)
	if err != nil {
		return nil, err
	}
	return d, d.Sweep(time.Now()) // unfinished files of a killed mknetd
}

// Dir opens a folder beside the records, for other files under the same lock. RestoreAll covers them. Close closes it.
func (s *Store) Dir(name string) (*privdir.Dir, error) {
	s.Mirror(name)
	return s.openSubdir(name)
}

// Mirror lets RestoreAll cover a folder beside the records, without making it.
func (s *Store) Mirror(name string) {
	f := &s.folders
	f.mu.Lock()
	defer f.mu.Unlock()
	path := s.root.Path() + "/" + name
	if f.mirrors[path] == nil {
		f.mirrors[path] = privdir.NewMirror(path)
	}
}

// Paths returns the folders that RestoreAll covers.
func (s *Store) Paths() []string {
	f := &s.folders
	f.mu.Lock()
	defer f.mu.Unlock()
	paths := []string{s.root.Path(), s.files.Path()}
	for path := range f.mirrors {
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return paths
}

// RestoreAll makes the folders and files again from memory, if another program has removed them or replaced a folder.
// It returns their paths.
func (s *Store) RestoreAll() (restored []string, err error) {
	f := &s.folders
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.followLocked(s.root.Path()); err != nil {
		return nil, err
	}
	restored, err = s.restoreRecords(f.moved)
	for _, m := range f.mirrors {
		more, failure := m.Restore(f.moved)
		restored = append(restored, more...)
		err = errors.Join(err, failure)
	}
	if err == nil {
		f.moved = false
	}
	return append(restored, s.bills.restore()...), err
}

// followLocked opens and locks the folders that their paths lead to now.
func (f *folders) followLocked(root string) error {
	if err := makePrivate(root); err != nil {
		return err
	}
	for _, d := range f.opened {
		moved, err := d.Follow()
		if err != nil {
			return err
		}
		f.moved = f.moved || moved
	}
	held, _ := f.lock.Stat() // nil is the same as no file
	named, _ := os.Lstat(f.lock.Name())
	if os.SameFile(held, named) {
		return nil
	}
	lock, err := lockFolder(root)
	if err != nil {
		return err
	}
	_ = f.lock.Close() // it has only a process ID
	f.lock = lock
	return nil
}

// restoreRecords writes the missing records. With compare, it also replaces those that differ.
func (s *Store) restoreRecords(compare bool) (restored []string, _ error) {
	present, err := s.files.Names()
	if err != nil {
		return nil, err
	}
	for _, gen := range s.generations() {
		name := gen.String() + suffix
		if _, found := slices.BinarySearch(present, name); found && !compare {
			continue
		}
		written, err := s.Restore(gen)
		if err != nil && s.Has(gen) {
			return restored, err
		}
		if written {
			restored = append(restored, s.files.Path()+"/"+name)
		}
	}
	return restored, nil
}

func (s *Store) generations() []endpoint.Generation {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Keys(s.records))
}

// Close unlocks the folder. You may call it twice.
func (s *Store) Close() {
	f := &s.folders
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.opened {
		_ = d.Close() // all files are written already
	}
	f.opened = nil
	for _, m := range f.mirrors {
		m.Close()
	}
	_ = f.lock.Close() // returns an error if Open failed early
}
