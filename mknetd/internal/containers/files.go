package containers

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"mknet/spec/privdir"
)

// inDir makes the directory only for a write, so a host without these engines has none.
func (s *Server) inDir(create bool, f func(*privdir.Dir) error) error {
	dir, err := privdir.Open(filepath.Join(s.cfg.StateDir, "containers"), create)
	if err != nil {
		return err
	}
	defer dir.Close()
	return f(dir)
}

func (s *Server) save(name string, value any, durable privdir.Durability) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	err = s.inDir(true, func(dir *privdir.Dir) error { return dir.Publish(name, text, durable) })
	if err == nil {
		s.unsaved.set(name, unsavedFile{})
	}
	return err
}

func (s *Server) load(name string, value any) error {
	if file, found := s.unsaved.get(name); found && file.text == nil {
		return fs.ErrNotExist
	} else if found {
		return json.Unmarshal(file.text, value)
	}
	return s.inDir(false, func(dir *privdir.Dir) error {
		text, err := dir.Read(name, maxJSONBytes)
		if err != nil {
			return err
		}
		return json.Unmarshal(text, value)
	})
}

func (s *Server) remove(name string) error {
	err := s.inDir(false, func(dir *privdir.Dir) error { return dir.Remove(name) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (s *Server) files(suffix string) (names []string) {
	err := s.inDir(false, func(dir *privdir.Dir) (err error) { names, err = dir.Names(); return err })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot list the containers of Docker and podman", "err", err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

// readMembers is for doctor, which changes no file.
func (s *Server) readMembers() (all []*member) {
	for _, name := range s.files(memberSuffix) {
		m := new(member)
		if err := s.load(name, m); err == nil { // else the container has just ended
			all = append(all, m)
		}
	}
	return all
}
