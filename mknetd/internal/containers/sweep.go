package containers

import (
	"context"
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
)

func (s *Server) storedMembers() (all []*member) {
	for _, name := range s.files(memberSuffix) {
		m := new(member)
		if err := s.load(name, m); err != nil || m.ID+memberSuffix != name { // as after a loss of power
			s.log.Warn("removed the damaged file of a container: restart the container, if it runs", "file", name, "err", errors.Join(err, s.remove(name)))
			continue
		}
		all = append(all, m)
	}
	return all
}

// loadMembers takes over the containers of the last mknetd.
func (s *Server) loadMembers() {
	for _, m := range s.storedMembers() {
		s.members[m.ID], s.containers[m.Netns] = m, new(container)
	}
}

func (s *Server) restoreRelays() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nameSiblingsLocked()
	for _, m := range s.members {
		if !s.isGone(m) {
			_ = s.startRelay(m.Netns, s.containers[m.Netns]) // the sweep tries again, and logs the error
		}
	}
}

// sweep removes forgotten members, and finishes failed changes.
func (s *Server) sweep(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepLocked(ctx)
	s.saveAgainLocked()
	for path, c := range s.containers {
		err := s.receiveLateLocked(ctx, path)
		if !c.settled {
			err = errors.Join(err, s.settleLocked(ctx, path))
		}
		if err != nil && ctx.Err() == nil && c.logged != err.Error() {
			c.logged = err.Error()
			s.log.Warn("a container's network is not complete, trying again", "netns", path, "err", err)
		}
	}
}

// sweepLocked removes the members that an engine has forgotten, as dockerd does after a crash.
// Their namespace would never end, because the relays have sockets in it.
func (s *Server) sweepLocked(ctx context.Context) {
	for id, m := range s.members {
		if !s.isGone(m) {
			continue
		}
		if err := s.forgetLocked(ctx, id); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot remove the network of an ended container, trying again", "endpoint", m.String(), "err", err)
		}
	}
}

func (s *Server) isGone(m *member) bool {
	ep, err := s.endpointOf(m)
	if err != nil {
		return api.CodeOf(err) == api.NotFound
	}
	var file unix.Stat_t
	if err := unix.Stat(m.Netns, &file); err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return file.Dev != ep.Namespace.Device || file.Ino != ep.Namespace.Inode
}
