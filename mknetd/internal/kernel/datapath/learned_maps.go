package datapath

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// resolving is the state for domain names. It is empty until a rule has one.
type resolving struct {
	mu         sync.Mutex // also held while our table is read or written
	maps       *learned.Maps
	active     bool // the table has the rules of this process
	noTimeouts bool // the kernel refuses a lifetime for conntrack entries
	noFib      bool // the kernel refuses the rules for a host without IPv4
	reach      links.Reach
	written    map[endpoint.Family]nft.Imprint // of the tables
}

// Learned returns the maps of resolved names. The first call creates them and the redirect,
// so call it only if a rule has a name. Do not close them.
func (d *Datapath) Learned() (*learned.Maps, error) {
	r := &d.resolving
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.maps != nil {
		return r.maps, nil
	}
	// The resolver opens the maps of connections as soon as it finds those of names.
	if err := d.pins.Need(pins.Points); err != nil {
		return nil, err
	}
	m, err := learned.Ensure(filepath.Join(d.cfg.Dir, mapsDir))
	if err != nil {
		return nil, err
	}
	if err := errors.Join(d.objects.NamesHolder.Put(uint32(0), m.Names), d.objects.LearnedHolder.Put(uint32(0), m.Learned)); err != nil {
		m.Close()
		return nil, fmt.Errorf("give the maps of names to the programs: %w", err)
	}
	r.maps = m
	if r.active {
		if err := d.makeTableLocked(); err != nil {
			r.maps = nil
			m.Close()
			return nil, fmt.Errorf("redirect DNS queries (the kernel needs CONFIG_NFT_REDIR and CONFIG_NF_CONNTRACK_ZONES): %w", err)
		}
	}
	return m, nil
}

func (r *resolving) close() {
	if r.maps != nil {
		r.maps.Close()
	}
}
