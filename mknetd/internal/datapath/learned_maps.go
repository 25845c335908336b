package datapath

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"mknet/mknetd/internal/datapath/learned"
)

// resolving is the state for domain names. It is empty until a rule has one.
type resolving struct {
	mu   sync.Mutex
	maps *learned.Maps
}

// Learned returns the maps of resolved names. The first call creates them, so call it only
// if a rule has a name. Do not close them.
func (d *Datapath) Learned() (*learned.Maps, error) {
	r := &d.resolving
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.maps != nil {
		return r.maps, nil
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
	return m, nil
}

func (r *resolving) close() {
	if r.maps != nil {
		r.maps.Close()
	}
}
