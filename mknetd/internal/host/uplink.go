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

// Read reads the egress, and addresses and routes that overlap our pools. A
// missing egress is no error here.
func (k *Shared) Read() error {
	k.turn.Lock()
	defer k.turn.Unlock()
	return k.readLocked(k.HasIPv6())
}

func (k *Shared) readLocked(ipv6 bool) error {
	var egress6 links.Egress
	if ipv6 {
		var err error
		if egress6, err = k.links.EgressIn(endpoint.IPv6, k.cfg.Egress); err != nil && !errors.Is(err, links.ErrNoEgress) {
			return err
		}
		egress6.Others = slices.DeleteFunc(egress6.Others, firewall.Unmatched)
	}
	egress, none := k.links.Egress(k.cfg.Egress)
	if errors.Is(none, links.ErrNoEgress) && egress6.Name != "" { // a host without IPv4
		egress, none = k.links.Egress(egress6.Name)
	}
	if none != nil && !errors.Is(none, links.ErrNoEgress) {
		return none
	}
	egress.Others = slices.DeleteFunc(egress.Others, firewall.Unmatched) // children do without them
	outward := map[endpoint.Family][]string{endpoint.IPv4: egress.Names()}
	if ipv6 {
		outward[endpoint.IPv6] = egress6.Names()
	}
	if err := k.addPodUplinks(outward); err != nil {
		return err
	}
	overlaps, err := k.links.Overlaps(k.Ranges())
	if err != nil {
		return fmt.Errorf("look for overlapping routes: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.egress, k.egress6, k.noEgress, k.overlaps = egress, egress6, none, overlaps
	k.outward = outward
	return nil
}

// addPodUplinks adds the links that the key egress closes to children. Pods still use them.
func (k *Shared) addPodUplinks(outward map[endpoint.Family][]string) error {
	if k.cfg.Egress == "" {
		return nil
	}
	for f, named := range outward {
		all, err := k.links.EgressIn(f, "")
		if err != nil && !errors.Is(err, links.ErrNoEgress) {
			return err
		}
		outward[f] = append(named, slices.DeleteFunc(all.Names(), func(name string) bool { return name == k.cfg.Egress || firewall.Unmatched(name) })...)
	}
	return nil
}

// Uplinks returns the links that must forward the replies to endpoints. Do not change the list.
func (k *Shared) Uplinks(f endpoint.Family) []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.outward[f]
}

func (k *Shared) Egress() links.Egress {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.egress
}

// UplinkAddrs returns the host's addresses on the uplinks of both families.
func (k *Shared) UplinkAddrs() (ipv4, ipv6 netip.Addr) { return k.Egress().Addr, k.Egress6().Addr }

// ConfirmedEgress returns the egress, or none if its address is gone. The Shared learns
// that a little later, and a route with this source would fail meanwhile.
func (k *Shared) ConfirmedEgress() (links.Egress, error) {
	egress := k.Egress()
	if egress.Addr.IsValid() {
		if there, err := k.links.HasAddress(egress.Addr); !there {
			return links.Egress{}, err
		}
	}
	return egress, nil
}

// ForNewEndpoint returns egress and MTU for a new endpoint. The error says that the host is
// offline; a pod can use the values all the same.
func (k *Shared) ForNewEndpoint() (links.Egress, int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	mtu := cmp.Or(k.egress.MTUBytes, endpoint.DefaultMTU)
	if k.cfg.ClusterMTU != nil {
		mtu = k.cfg.ClusterMTU(mtu)
	}
	mtu = cmp.Or(k.cfg.MTU, mtu)
	if mtu < endpoint.MinMTU {
		mtu = endpoint.DefaultMTU
	}
	mtu = min(mtu, endpoint.MaxMTU)
	if k.noEgress != nil {
		return k.egress, mtu, api.Errorf(api.Unavailable, "%v", k.noEgress)
	}
	return k.egress, mtu, nil
}

// Changed makes the next ReadIfOlder read the host.
func (k *Shared) Changed() { k.known.Store(false) }

// ReadIfOlder reads the host after a change, or if the last reading is older than age: its lists
// of addresses and routes grow with every endpoint. then runs after a reading. If either fails,
// the next call reads again.
func (k *Shared) ReadIfOlder(age time.Duration, then func() error) (read bool, err error) {
	if k.known.Swap(true) && time.Since(k.readAt) < age {
		return false, nil
	}
	before := k.Egress()
	k.readAt = time.Now()
	if err = k.Read(); err == nil {
		err = then()
	}
	if err != nil {
		k.Changed()
	}
	if now := k.Egress(); now.Name != before.Name || now.Addr != before.Addr {
		k.log.Info("node", "event", "egress-changed", "link", now.Name, "address", now.Addr.String(), "was", before.Name)
	}
	return true, err
}
