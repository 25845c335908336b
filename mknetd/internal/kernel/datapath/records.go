package datapath

import (
	"net/netip"
	"path/filepath"

	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
)

// HasRecords returns true if this or an earlier process has called OpenRecords.
func (d *Datapath) HasRecords() bool { return flowring.Exist(filepath.Join(d.cfg.Dir, mapsDir)) }

// OpenRecords opens the maps of flow records. The first call on a node creates them, so call
// it only if an endpoint is recorded. Close the result.
func (d *Datapath) OpenRecords() (*flowring.Maps, error) {
	o := &d.objects
	return flowring.Ensure(filepath.Join(d.cfg.Dir, mapsDir), flowring.Holders{Ring: o.RingHolder, Seen: o.SeenHolder, Shares: o.ShareHolder})
}

// SharedNames returns the names that have given an endpoint this address, if there are several.
// It leaves out those that the policy no longer lists.
func (d *Datapath) SharedNames(endpoint uint64, peer netip.Addr) (names []string) {
	d.resolving.mu.Lock()
	m := d.resolving.maps
	d.resolving.mu.Unlock()
	var entry learned.Entry
	if m == nil || m.Learned.Lookup(&learned.Key{Endpoint: endpoint, Address: peer.As16()}, &entry) != nil || entry.Names[1].ID == 0 {
		return nil
	}
	for _, slot := range entry.Names {
		var name learned.Name
		if slot.ID != 0 && slot.Expires >= learned.After(0) && m.Names.Lookup(&learned.NameKey{Endpoint: endpoint, ID: slot.ID}, &name) == nil && d.lists(&name) {
			names = append(names, name.String())
		}
	}
	return names
}

func (d *Datapath) lists(name *learned.Name) bool {
	r, err := listed.Ask(d.objects.InStack, name, 0)
	return err == nil && (r.InGroups || r.InCluster)
}

// HasTLSRule returns true if a tls rule of the endpoint with this address lists the name.
func (d *Datapath) HasTLSRule(owner netip.Addr, text string) bool {
	d.resolving.mu.Lock()
	m := d.resolving.maps
	d.resolving.mu.Unlock()
	if m == nil {
		return false
	}
	r, err := listed.Ask(d.objects.InStack, new(m.Secret.Name(owner, text)), 0)
	return err == nil && r.TLS && r.InGroups
}
