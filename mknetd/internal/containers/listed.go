package containers

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"mknet/spec/privdir"
)

// This file is not synced, because it ends with the container's namespace.
const listedSuffix = ".listed"

// listed keeps a running container confined if it loses the network with the list, or all its links.
type listed struct {
	lifetime
	Networks map[string]string // that have given it a list: their names by their networkKey
	Lenient  map[string]bool   `json:",omitempty"` // those of them that have not enforced it
}

// runKey names a container from its start to its stop.
func (m *member) runKey() string { return fmt.Sprintf("run-%.16x", sha256.Sum256([]byte(m.Netns))) }

func (m *member) hasList() bool { return hasList(m.Net.Options) || hasList(m.Options) }

func (m *member) isListed() bool { return m.Listed || m.hasList() }

// loadListed adds the present members to the stored state. changed is true if that needs saving.
func (s *Server) loadListed(all []*member) (l listed, changed bool) {
	var old listed
	err := s.load(all[0].runKey()+listedSuffix, &old)
	l = listed{lifetime{all[0].Netns}, map[string]string{}, map[string]bool{}}
	maps.Copy(l.Networks, old.Networks)
	maps.Copy(l.Lenient, old.Lenient)
	for _, m := range all {
		if m.hasList() {
			l.Networks[m.networkKey()] = cmp.Or(m.NetworkName, m.Network)
			l.Lenient[m.networkKey()] = !m.enforces()
		} else if !m.Net.Internal { // `policy remove --network` may have ended its list
			delete(l.Networks, m.networkKey())
		}
	}
	// Release 0.5 has stored only the member's flag.
	flagged := slices.ContainsFunc(all, func(m *member) bool { return m.Listed })
	if err != nil && len(l.Networks) == 0 && (flagged || !errors.Is(err, fs.ErrNotExist)) {
		l.Networks[""] = "unknown"
	}
	return l, !maps.Equal(l.Networks, old.Networks) || !maps.Equal(l.Lenient, old.Lenient)
}

// enforces is true if a network that the container has, or has left, enforces its list.
func (l listed) enforces() bool {
	for network := range l.Networks {
		if !l.Lenient[network] {
			return true
		}
	}
	return false
}

// undoListed returns a function that takes a joining member's network out of the stored state again.
func (s *Server) undoListed(m *member) func() error {
	file := m.runKey() + listedSuffix
	var before listed
	_ = s.load(file, &before) // a container that has had no list has no file
	return func() error {
		var now listed
		_ = s.load(file, &now) // the same
		if before.Networks[m.networkKey()] != "" || now.Networks[m.networkKey()] == "" {
			return nil
		}
		delete(now.Networks, m.networkKey())
		return s.save(file, now, privdir.Unsynced)
	}
}

func (s *Server) markListed(all []*member) (err error) {
	l, changed := s.loadListed(all)
	if changed {
		if err := s.save(all[0].runKey()+listedSuffix, l, privdir.Unsynced); err != nil {
			return err
		}
	}
	for _, m := range all {
		m.enforced = l.enforces()
		if want := len(l.Networks) > 0 && !m.hasList(); m.Listed != want {
			m.Listed = want
			err = errors.Join(err, s.save(m.ID+memberSuffix, m, privdir.Unsynced))
		}
	}
	return err
}

// lostList is true for a container that only an earlier list confines.
func lostList(all []*member) bool {
	wouldBeOpen := func(m *member) bool { return m.Listed && !m.Net.Internal }
	return slices.ContainsFunc(all, wouldBeOpen) && !slices.ContainsFunc(all, (*member).hasList)
}
