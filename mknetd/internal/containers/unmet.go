package containers

import (
	"errors"
	"fmt"
	"slices"
)

// Unmet is a setting of a container that mknet does not follow.
type Unmet struct {
	Setting, Advice string
	// Refused stops a new container. One that has run before goes on, because release 0.5 has accepted it.
	Refused bool `json:",omitempty"`
}

func (m *member) ignore(setting, advice string) {
	u := Unmet{Setting: setting, Advice: advice}
	if !slices.Contains(m.Unmet, u) {
		m.Unmet = append(m.Unmet, u)
	}
}

func (m *member) refuse(setting, advice string) {
	m.Unmet = append(m.Unmet, Unmet{Setting: setting, Advice: advice, Refused: true})
}

func (m *member) refusals() (err error) {
	for _, u := range m.Unmet {
		if u.Refused {
			err = errors.Join(err, fmt.Errorf("%s: %s", u.Setting, u.Advice))
		}
	}
	return err
}

// unmet adds the settings that a list overrides.
func (m *member) unmet() []Unmet {
	all := slices.Clone(m.Unmet)
	if len(m.DNS) > 0 && m.isListed() {
		all = append(all, Unmet{Setting: "dns", Advice: aboutDNS})
	}
	return all
}

const aboutDNS = "leave it out, and name the servers in mknetd's resolver.nameservers"

// logUnmet is needed because an engine shows its user only errors.
func (s *Server) logUnmet(m *member) {
	for _, u := range m.unmet() {
		s.log.Warn("a setting of a container has no effect", "container", m.Name, "setting", u.Setting, "advice", u.Advice)
	}
}
