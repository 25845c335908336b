package host

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Read reads the uplink, and addresses and routes that overlap our pools. A
// missing uplink is no error here.
func (s *Shared) Read() error {
	s.changing.Lock()
	defer s.changing.Unlock()
	return s.readLocked(s.HasIPv6())
}

func (s *Shared) readLocked(ipv6 bool) error {
	var uplink6 links.Uplink
	if ipv6 {
		var err error
		uplink6, err = s.links.UplinkIn(endpoint.IPv6, s.cfg.Egress)
		if err != nil && !errors.Is(err, links.ErrNoUplink) {
			return err
		}
		uplink6.Others = slices.DeleteFunc(uplink6.Others, firewall.Unmatched)
	}
	uplink, none := s.links.Uplink(s.cfg.Egress)
	if errors.Is(none, links.ErrNoUplink) && uplink6.Name != "" { // a host without IPv4
		uplink, none = s.links.Uplink(uplink6.Name)
	}
	if none != nil && !errors.Is(none, links.ErrNoUplink) {
		return none
	}
	uplink.Others = slices.DeleteFunc(uplink.Others, firewall.Unmatched) // children do without them
	allUplinks := map[endpoint.Family][]string{endpoint.IPv4: uplink.Names()}
	if ipv6 {
		allUplinks[endpoint.IPv6] = uplink6.Names()
	}
	if err := s.addPodUplinks(allUplinks); err != nil {
		return err
	}
	overlaps, err := s.links.Overlaps(s.Ranges())
	if err != nil {
		return fmt.Errorf("look for overlapping routes: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.uplink = uplink
	s.uplink6 = uplink6
	s.noUplink = none
	s.overlaps = overlaps
	s.allUplinks = allUplinks
	return nil
}

// addPodUplinks adds the links that the key `egress` closes to children. Pods still use them.
func (s *Shared) addPodUplinks(allUplinks map[endpoint.Family][]string) error {
	if s.cfg.Egress == "" {
		return nil
	}
	for f, named := range allUplinks {
		all, err := s.links.UplinkIn(f, "")
		if err != nil && !errors.Is(err, links.ErrNoUplink) {
			return err
		}
		skip := func(name string) bool { return name == s.cfg.Egress || firewall.Unmatched(name) }
		allUplinks[f] = append(named, slices.DeleteFunc(all.Names(), skip)...)
	}
	return nil
}

// AllUplinks returns the links that must forward the replies to endpoints. Do not change the list.
func (s *Shared) AllUplinks(f endpoint.Family) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.allUplinks[f]
}

// Uplink returns the uplink for IPv4, as it was at the last reading.
func (s *Shared) Uplink() links.Uplink {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.uplink
}

// UplinkAddrs returns the host's addresses on the uplinks of both families.
func (s *Shared) UplinkAddrs() (ipv4, ipv6 netip.Addr) { return s.Uplink().Addr, s.Uplink6().Addr }

// ConfirmedUplink returns the uplink, or none if its address is gone. Shared learns
// that a little later, and a route with this source would fail meanwhile.
func (s *Shared) ConfirmedUplink() (links.Uplink, error) {
	uplink := s.Uplink()
	if uplink.Addr.IsValid() {
		if there, err := s.links.HasAddress(uplink.Addr); !there {
			return links.Uplink{}, err
		}
	}
	return uplink, nil
}

// ForNewEndpoint returns uplink and MTU for a new endpoint. The error says that the host is
// offline; an endpoint can use the values all the same.
func (s *Shared) ForNewEndpoint() (links.Uplink, int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	mtu := cmp.Or(s.uplink.MTUBytes, endpoint.DefaultMTU)
	if s.cfg.ClusterMTU != nil {
		mtu = s.cfg.ClusterMTU(mtu)
	}
	mtu = cmp.Or(s.cfg.MTU, mtu)
	if mtu < endpoint.MinMTU {
		mtu = endpoint.DefaultMTU
	}
	mtu = min(mtu, endpoint.MaxMTU)
	if s.noUplink != nil {
		return s.uplink, mtu, api.Errorf(api.Unavailable, "%v", s.noUplink)
	}
	return s.uplink, mtu, nil
}

// Changed makes the next ReadIfOlder read the host.
func (s *Shared) Changed() { s.known.Store(false) }

// ReadIfOlder reads the host after a change, or if the last reading is older than age: its lists
// of addresses and routes grow with every endpoint. then runs after a reading. If either fails,
// the next call reads again.
func (s *Shared) ReadIfOlder(age time.Duration, then func() error) (read bool, err error) {
	unchanged := s.known.Swap(true)
	if unchanged && time.Since(s.readAt) < age {
		return false, nil
	}
	before := s.Uplink()
	s.readAt = time.Now()
	err = s.Read()
	if err == nil {
		err = then()
	}
	if err != nil {
		s.Changed()
	}
	if now := s.Uplink(); now.Name != before.Name || now.Addr != before.Addr {
		s.log.Info("node", "event", "egress-changed", "link", now.Name, "address", now.Addr.String(), "was", before.Name)
	}
	return true, err
}
