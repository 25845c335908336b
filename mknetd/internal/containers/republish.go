package containers

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/firewall"
)

const (
	// repairPause lets package host read the rules of a container that has just started.
	repairPause = 400 * time.Millisecond
	// longestRepairPause is for a repair that keeps failing.
	longestRepairPause = 30 * time.Second
)

// wirings has portmap's rules. The keys have no Wiring.
type wirings map[firewall.Mapping]firewall.Wiring

func wiringsOf(mappings []firewall.Mapping) wirings {
	all := wirings{}
	for _, m := range mappings {
		all[firewall.Mapping{Port: m.Port, Host: m.Host, To: m.To}] = m.Wiring
	}
	return all
}

// compare returns the ports that have lost a rule. If stale is true, the repair needs a DEL before the ADD.
func (p portmap) compare(have wirings) (lost []port, stale bool) {
	for _, one := range p.ports {
		for _, a := range p.addresses {
			host := one.address()
			if host.IsValid() && host.Is4() != a.Is4() {
				continue
			}
			want := firewall.Mapping{To: netip.AddrPortFrom(a, one.ContainerPort)}
			want.Port = firewall.Port{Protocol: one.Protocol, Number: one.HostPort}
			if !host.IsUnspecified() {
				want.Host = host
			}
			wiring, exists := have[want]
			hidesProxy := p.hasProxy && a.Is6() && wiring.AnyTarget // as the rules of release 0.5 do
			stale = stale || wiring.Unmarked || hidesProxy
			if !exists || wiring.Unreached || wiring.Unmarked {
				lost = append(lost, one)
			}
		}
	}
	return lost, stale
}

// keepPorts restores portmap's rules after another program has removed some, until ctx ends.
// It runs portmap without the lock, so containers start and stop meanwhile.
func (s *Server) keepPorts(ctx context.Context) {
	rules := s.engine.PortRules()
	for {
		if s.portsLookLost() && wakeup.Sleep(ctx, repairPause) && s.portsLookLost() {
			s.repairUntilWhole(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-rules.Changed():
		}
	}
}

// publishers returns the members that must have rules.
func (s *Server) publishers() map[*member]portmap {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[*member]portmap{}
	for _, m := range s.members {
		if m.isPublisher() && !m.needsRules {
			all[m] = m.portmap()
		}
	}
	return all
}

// portsLookLost uses the last reading, which may be older than a container.
func (s *Server) portsLookLost() bool {
	have := wiringsOf(s.engine.PortRules().Last())
	for _, p := range s.publishers() {
		if lost, stale := p.compare(have); len(lost) > 0 || stale {
			return true
		}
	}
	return false
}

func (s *Server) repairUntilWhole(ctx context.Context) {
	var logged bool
	var pause time.Duration
	for wakeup.Sleep(ctx, pause) {
		damaged, err := s.findDamage(ctx)
		if err == nil && len(damaged) == 0 {
			return
		}
		for m, stale := range damaged {
			err = errors.Join(err, s.republish(ctx, m, stale))
		}
		if err != nil && !logged && ctx.Err() == nil {
			logged = true
			s.log.Warn("cannot restore published ports, trying again", "err", err)
		}
		pause = min(2*pause+repairPause/8, longestRepairPause)
	}
}

// findDamage reads the rules, and writes the lost ports into the records. It returns the members
// to repair, and whether their rules are stale.
func (s *Server) findDamage(ctx context.Context) (map[*member]bool, error) {
	publishers := s.publishers() // first, so that the reading is newer than their rules
	mappings, err := s.engine.PortRules().Read(ctx)
	if err != nil {
		return nil, err
	}
	have := wiringsOf(mappings)
	damaged := map[*member]bool{}
	for m, p := range publishers {
		lost, stale := p.compare(have)
		s.showLost(ctx, m, lost)
		if len(lost) > 0 || stale {
			damaged[m] = stale
		}
	}
	return damaged, nil
}

func (s *Server) showLost(ctx context.Context, m *member, lost []port) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.members[m.ID] != m || !m.isPublisher() || slices.Equal(lost, m.lostPorts) {
		return
	}
	if len(m.lostPorts) == 0 {
		s.log.Info("restoring published ports: another program has removed rules", "endpoint", m.String(), "name", m.Name)
	}
	m.lostPorts = lost
	_ = s.settleLocked(ctx, m.Netns) // the sweep tries again, and logs the error
}

func (s *Server) republish(ctx context.Context, m *member, stale bool) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	defer close(ended)

	s.mu.Lock()
	hasLeft := s.members[m.ID] != m || !m.isPublisher()
	p := m.portmap()
	m.stopRepair = func() {
		cancel()
		<-ended
	}
	s.mu.Unlock()

	if hasLeft {
		return nil
	}
	if stale {
		err = p.remove(ctx)
	}
	err = errors.Join(err, p.add(ctx))
	if ctx.Err() != nil { // the container is leaving
		return nil
	}
	return err
}
