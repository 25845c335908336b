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
}

// runKey names a container from its start to its stop.
func (m *member) runKey() string { return fmt.Sprintf("run-%.16x", sha256.Sum256([]byte(m.Netns))) }

func (m *member) hasList() bool { return hasList(m.Net.Options) || hasList(m.Options) }

func (m *member) isListed() bool { return m.Listed || m.hasList() }

// loadListed adds the present members to the stored state. changed is true if that needs saving.
func (s *Server) loadListed(all []*member) (l listed, changed bool) {
	var old listed
	err := s.load(all[0].runKey()+listedSuffix, &old)
	l = listed{lifetime{all[0].Netns}, map[string]string{}}
	maps.Copy(l.Networks, old.Networks)
	for _, m := range all {
		if m.hasList() {
			l.Networks[m.networkKey()] = cmp.Or(m.NetworkName, m.Network)
		} else if !m.Net.Internal { // `policy remove --network` may have ended its list
			delete(l.Networks, m.networkKey())
		}
	}
	// Release 0.5 has stored only the member's flag.
	flagged := slices.ContainsFunc(all, func(m *member) bool { return m.Listed })
	if err != nil && len(l.Networks) == 0 && (flagged || !errors.Is(err, fs.ErrNotExist)) {
		l.Networks[""] = "unknown"
	}
	return l, !maps.Equal(l.Networks, old.Networks)
}

func (s *Server) markListed(all []*member) (err error) {
	l, changed := s.loadListed(all)
	if changed {
		if err := s.save(all[0].runKey()+listedSuffix, l, privdir.Unsynced); err != nil {
			return err
		}
	}
	for _, m := range all {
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
