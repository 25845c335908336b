package pins

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"golang.org/x/sync/errgroup"
)

// holder leads the programs to the map of a row with a User, see bpf/holders.h. It has no pin, so
// it goes with the programs.
type holder struct {
	row    Row
	inner  *ebpf.MapSpec
	outer  *ebpf.Map
	filled bool
}

// definition returns the name of the row for a map of an object, and the map that the row describes.
func definition(name string, spec *ebpf.MapSpec) (string, *ebpf.MapSpec) {
	if row := strings.TrimSuffix(name, "_holder"); Table[row].User != Always {
		return row, spec.InnerMap
	}
	return name, spec
}

// Definitions returns an object's maps by the names of their rows. A change of one changes the object.
func Definitions(object *ebpf.CollectionSpec) map[string]*ebpf.MapSpec {
	all := map[string]*ebpf.MapSpec{}
	for name, spec := range object.Maps {
		row, defined := definition(name, spec)
		all[row] = defined
	}
	return all
}

// Need gives the programs the maps of users, also those of later loads. After an error, call it again.
func (s *Set) Need(users ...User) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range users {
		s.needed[u] = true
	}
	return s.fillLocked(func(u User) bool { return slices.Contains(users, u) })
}

// Held returns the map of a row with a User by the name of its pin, or nil if it does not exist
// yet. Do not close it.
func (s *Set) Held(pin string) *ebpf.Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.maps[pin]
}

// Entries returns the size that such a map has, or will have.
func (s *Set) Entries(pin string) uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.maps[pin]; m != nil {
		return m.MaxEntries()
	}
	h := s.holders[pin]
	return h.row.sized(h.inner).MaxEntries
}

// holderLocked returns the holder that spec defines. If an earlier process has left the inner map,
// it marks the user as needed.
func (s *Set) holderLocked(row Row, spec *ebpf.MapSpec) (*ebpf.Map, error) {
	pin := spec.InnerMap.Name
	if h := s.holders[pin]; h != nil {
		return h.outer, nil
	}
	// The kernel wants a sample of the inner map, and does not compare the sizes of hash maps.
	small := spec.Copy()
	small.InnerMap.MaxEntries = 1
	outer, err := ebpf.NewMap(small)
	if err != nil {
		return nil, err
	}
	s.holders[pin] = &holder{row: row, inner: spec.InnerMap, outer: outer}
	_, err = os.Stat(filepath.Join(s.dir, pin))
	if row.Lifetime >= s.keeps && !errors.Is(err, os.ErrNotExist) {
		s.needed[row.User] = true
	}
	return outer, nil
}

// fillLocked fills the empty holders of the wanted users. It writes them side by side, because
// each write waits for the running programs (kernel/bpf/syscall.c: maybe_wait_bpf_programs).
func (s *Set) fillLocked(wanted func(User) bool) error {
	var writes errgroup.Group
	for pin, h := range s.holders {
		if h.filled || !wanted(h.row.User) {
			continue
		}
		// The programs outlive a deleted folder of pins, so it must not stop a first policy.
		if err := os.MkdirAll(s.dir, 0o700); err != nil {
			return errors.Join(fmt.Errorf("make the folder of pins: %w", err), writes.Wait())
		}
		inner, err := s.mapLocked(h.row, h.inner)
		if err != nil {
			return errors.Join(fmt.Errorf("map %s: %w", pin, err), writes.Wait())
		}
		writes.Go(func() error {
			if err := h.outer.Put(uint32(0), inner); err != nil {
				return fmt.Errorf("give map %s to the programs: %w", pin, err)
			}
			h.filled = true
			return nil
		})
	}
	return writes.Wait()
}
