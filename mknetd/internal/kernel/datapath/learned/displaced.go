package learned

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// nameAt is one name of one address.
type nameAt struct {
	key Key
	id  uint64
}

// displaced has an endpoint's names that have lost their slot to a newer one. That closes
// nothing while both have the same rules, but a later policy may keep only the displaced name.
type displaced struct {
	expires map[nameAt]Tick // at most MaxAddresses
	// The Listing of any name shows that the policy has changed.
	witness Name
	rules   uint32
}

func (w *Writer) displaceLocked(k Key, s Slot) {
	a := w.accountLocked(k.Endpoint)
	if a.displaced == nil {
		d := &displaced{expires: map[nameAt]Tick{}, rules: s.Rules}
		if w.Names.Lookup(&NameKey{k.Endpoint, s.ID}, &d.witness) != nil {
			return
		}
		a.displaced = d
	}
	if at, all := (nameAt{k, s.ID}), a.displaced.expires; len(all) < MaxAddresses || all[at] != 0 {
		all[at] = s.Expires
	}
}

// spareDisplaced keeps the names that Restore may need, and forgets the others.
func (w *Writer) spareDisplaced(g garbage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, size := After(0), int(w.Names.MaxEntries())
	for endpoint, a := range w.accounts {
		if a.displaced == nil {
			continue
		}
		crowds := w.names > size/2 && a.names > size/256 // new names need the room more
		for at, expires := range a.displaced.expires {
			if crowds || expires < now || a.place[at.key] == nil || g.gone[endpoint] {
				delete(a.displaced.expires, at)
			} else {
				delete(g.names, NameKey{endpoint, at.id})
			}
		}
		if len(a.displaced.expires) == 0 {
			a.displaced = nil
		}
	}
}

// Restore gives displaced names their slots back if a changed policy needs them.
func (w *Writer) Restore() (err error) {
	w.mu.Lock()
	accounts := slices.Collect(maps.Values(w.accounts))
	w.mu.Unlock()
	for _, a := range accounts {
		w.mu.Lock() // for one endpoint at a time, so that no query waits long
		if a.displaced != nil {
			err = cmp.Or(err, w.restoreLocked(a))
		}
		w.mu.Unlock()
	}
	return err
}

func (w *Writer) restoreLocked(a *account) error {
	d, now := a.displaced, After(0)
	changed, err := w.List(&d.witness)
	if err != nil || changed.Rules == d.rules {
		return err
	}
	entries := map[Key]*Entry{}
	return w.Lock.while(func() error {
		for at, expires := range maps.Clone(d.expires) {
			var n Name
			if expires < now || a.place[at.key] == nil || w.Names.Lookup(&NameKey{at.key.Endpoint, at.id}, &n) != nil {
				continue
			}
			l, err := w.List(&n)
			if err != nil {
				return err
			} else if !l.Listed || l.Endpoint != at.key.Endpoint {
				continue
			}
			e := entries[at.key]
			if e == nil {
				found, err := w.entry(at.key)
				if err != nil {
					return err
				}
				e, entries[at.key] = &found, &found
				w.review(e)
			}
			if !slices.ContainsFunc(e.Names[:], func(s Slot) bool { return s.Rules == l.Rules && s.Expires >= expires }) {
				delete(d.expires, at)
				w.place(e, Slot{at.id, expires, l.Rules}, now)
			}
		}
		for _, e := range entries {
			_ = slices.DeleteFunc(e.Names[:], func(s Slot) bool { return s.ID == 0 }) // an empty slot ends the list
			if err := w.Learned.Put(&e.Key, e); err != nil {
				return fmt.Errorf("map learned: %w", err)
			}
		}
		d.rules = changed.Rules
		return nil
	})
}
