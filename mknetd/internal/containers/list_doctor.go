package containers

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/policy/lists"
)

// ListStates are the states of running containers that may surprise their user.
type ListStates struct {
	Unenforced map[string]string // the mode of each network that learns or audits
	Lost       map[string]string // the networks with a list that a container has left, if it has no other list
}

// ReadListStates reads mknetd's files, so it finds nothing unless the caller is root.
func ReadListStates(cfg config.Config) ListStates {
	s := newServer(nil, cfg, slog.New(slog.DiscardHandler))
	for _, m := range s.readMembers() {
		s.members[m.ID] = m
	}
	states := ListStates{Unenforced: map[string]string{}, Lost: map[string]string{}}
	for _, m := range s.members {
		if mode := modeOf(m.Net.Options); lists.AllowsAll(mode) {
			states.Unenforced[cmp.Or(m.NetworkName, m.Network)] = mode
		}
		if all := s.membersLocked(m.Netns); lostList(all) {
			l, _ := s.loadListed(all)
			states.Lost[cmp.Or(m.Name, m.ContainerID)] = strings.Join(slices.Sorted(maps.Values(l.Networks)), ", ")
		}
	}
	return states
}
