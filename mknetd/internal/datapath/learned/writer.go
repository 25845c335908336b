package learned

import (
	"container/list"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// MaxAddresses is the number of addresses and aliases of one endpoint. The one that was
// resolved longest ago makes room for a new one.
const MaxAddresses = 2048

// ErrTooManyNames means that the endpoint has used up its share until the next Collect.
var ErrTooManyNames = errors.New("the endpoint has too many names in use")

// Listing is what an endpoint's policy says about a name.
type Listing struct {
	Endpoint uint64 // 0: no endpoint has the address Name.Owner
	Listed   bool
	Rules    uint32 // equal for names that match the same rules
}

// Writer changes the maps, and keeps each endpoint within its limits. Set the exported
// fields and call Start. You may call the other methods concurrently.
type Writer struct {
	*Maps
	Lock        Lock
	Connections []*ebpf.Map // policy_conntrack, then policy_overflow
	List        func(*Name) (Listing, error)
	IsPrivate   func(netip.Addr) (bool, error)
	// Overflow reports that an address has lost a name whose rules no other name has.
	Overflow func(lost *Name, address netip.Addr)

	mu               sync.Mutex
	accounts         map[uint64]*account
	addresses, names int              // sums of all accounts
	fresh            int              // names since the last Collect
	touched          map[NameKey]bool // names that were written while Collect runs
	due              chan struct{}
}

// account is one endpoint's part of the maps.
type account struct {
	order list.List // of Key, oldest first
	place map[Key]*list.Element
	names int
}

// Start takes over the entries of earlier writers.
func (w *Writer) Start() error {
	w.accounts, w.due = map[uint64]*account{}, make(chan struct{}, 1)
	if err := w.Lock.set(present, unix.F_RDLCK); err != nil {
		return fmt.Errorf("lock the maps of names: %w", err)
	}
	_, err := w.survey()
	return err
}

func (w *Writer) accountLocked(endpoint uint64) *account {
	if w.accounts[endpoint] == nil {
		w.accounts[endpoint] = &account{place: map[Key]*list.Element{}}
	}
	return w.accounts[endpoint]
}

// aliases is the discard prefix of RFC 6666. No packet is judged by such an address.
var aliases = netip.MustParsePrefix("100::/64")

// Alias returns the address under which Learn remembers that a CNAME led to a name.
func Alias(target *Name) netip.Addr {
	a := aliases.Addr().As16()
	binary.BigEndian.PutUint64(a[8:], target.ID())
	return netip.AddrFrom16(a)
}

// Origins returns the names whose CNAMEs have led the endpoint to target.
func (m *Maps) Origins(endpoint uint64, target *Name) (origins []*Name, err error) {
	e, err := m.entry(Key{endpoint, Alias(target).As16()})
	for _, s := range e.Names {
		if s.ID != 0 && s.Expires >= After(0) {
			if n := new(Name); m.Names.Lookup(&NameKey{endpoint, s.ID}, n) == nil {
				origins = append(origins, n)
			}
		}
	}
	return origins, err
}

// entry returns an empty entry if the map has none.
func (m *Maps) entry(k Key) (*Entry, error) {
	e := &Entry{Key: k}
	if err := m.Learned.Lookup(&k, e); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return e, fmt.Errorf("map learned: %w", err)
	}
	return e, nil
}

// Learn notes that the name has these addresses. Policy knows them when it returns.
func (w *Writer) Learn(n *Name, l Listing, addresses []netip.Addr, expires Tick) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.touched != nil {
		w.touched[NameKey{l.Endpoint, n.ID()}] = true
	}
	return w.Lock.while(func() error {
		named := false
		for _, a := range addresses[:min(len(addresses), MaxAddresses)] {
			e, err := w.entry(Key{l.Endpoint, a.As16()})
			if err == nil {
				err = w.chargeLocked(e.Key)
			}
			if err != nil {
				return err
			}
			if slices.ContainsFunc(e.Names[:], func(s Slot) bool { return s.ID == n.ID() && s.Expires >= expires }) {
				continue
			}
			if !named {
				if err := w.nameLocked(l.Endpoint, n); err != nil {
					return err
				}
				named = true
			}
			if err := w.write(e, a, Slot{n.ID(), expires, l.Rules}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (w *Writer) write(e *Entry, a netip.Addr, s Slot) error {
	e.Flags &^= Private
	if !aliases.Contains(a) {
		if private, err := w.IsPrivate(a); err != nil {
			return err
		} else if private {
			e.Flags |= Private
		}
	}
	w.place(e, s)
	if err := w.Learned.Put(&e.Key, e); err != nil {
		return fmt.Errorf("map learned: %w", err)
	}
	return nil
}

// chargeLocked makes k the endpoint's newest address. If the map is nearly full, the
// endpoint with most addresses makes room.
func (w *Writer) chargeLocked(k Key) error {
	own := w.accountLocked(k.Endpoint)
	if at := own.place[k]; at != nil {
		own.order.MoveToBack(at)
		return nil
	}
	own.place[k] = own.order.PushBack(k)
	w.addresses++
	payer := own
	if len(own.place) <= MaxAddresses {
		if w.addresses <= int(w.Learned.MaxEntries())/16*15 { // the rest is for a second writer
			return nil
		}
		for _, other := range w.accounts {
			if len(other.place) > len(payer.place) {
				payer = other
			}
		}
	}
	return w.forgetLocked(payer.order.Front().Value.(Key))
}

func (w *Writer) forgetLocked(k Key) error {
	if err := w.Learned.Delete(&k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return fmt.Errorf("map learned: %w", err)
	}
	if a := w.accounts[k.Endpoint]; a != nil && a.place[k] != nil {
		a.order.Remove(a.place[k])
		delete(a.place, k)
		w.addresses--
	}
	return nil
}

// nameLocked stores a name. No name can make room, because a connection may need it. So the
// last quarter of the map is for endpoints that have few names.
func (w *Writer) nameLocked(endpoint uint64, n *Name) error {
	own, size, key := w.accountLocked(endpoint), int(w.Names.MaxEntries()), &NameKey{endpoint, n.ID()}
	if free := size - w.names; free < size/4 && own.names >= free/32 && w.Names.Lookup(key, new(Name)) != nil {
		return ErrTooManyNames
	}
	switch err := w.Names.Update(key, n, ebpf.UpdateNoExist); {
	case errors.Is(err, ebpf.ErrKeyExist):
		return nil
	case err != nil:
		return fmt.Errorf("map names: %w", err)
	}
	own.names++
	w.names++
	if w.fresh++; w.fresh > size/8 {
		select {
		case w.due <- struct{}{}:
		default:
		}
	}
	return nil
}

// place puts a name into the slot whose loss closes least.
func (w *Writer) place(e *Entry, s Slot) {
	now := After(0)
	take := func(fits func(Slot) bool) bool {
		at := oldest(e, fits)
		if at >= 0 {
			s.Expires = max(s.Expires, e.Names[at].Expires) // s stands in for a name with equal rules
			// The newest name comes last, so that equal times still have an order.
			names := slices.DeleteFunc(slices.Delete(e.Names[:], at, at+1), func(o Slot) bool { return o.ID == 0 })
			e.Names[len(names)] = s
		}
		return at >= 0
	}
	unused := func(o Slot) bool { return o.ID == 0 || o.Expires < now }
	equal := func(o Slot) bool { return o.Rules == s.Rules }
	if take(func(o Slot) bool { return o.ID == s.ID }) || take(unused) || take(equal) {
		return
	}
	names := w.review(e)
	if take(unused) || take(equal) {
		return
	}
	count := map[uint32]int{}
	for _, o := range e.Names {
		count[o.Rules]++
	}
	at := oldest(e, func(o Slot) bool { return count[o.Rules] > 1 })
	if at < 0 {
		at = oldest(e, func(Slot) bool { return true })
		w.Overflow(&names[at], netip.AddrFrom16(e.Key.Address).Unmap())
	}
	e.Names[at] = Slot{}
	take(unused)
}

// review brings the slots up to date with the policy, and returns their names.
func (w *Writer) review(e *Entry) []Name {
	names := make([]Name, Slots)
	for i := range e.Names {
		s := &e.Names[i]
		if w.Names.Lookup(&NameKey{e.Key.Endpoint, s.ID}, &names[i]) != nil {
			*s = Slot{}
		} else if l, err := w.List(&names[i]); err == nil && !l.Listed {
			*s = Slot{}
		} else if err == nil {
			s.Rules = l.Rules
		}
	}
	return names
}

// oldest returns the fitting slot that expires first, or -1.
func oldest(e *Entry, fits func(Slot) bool) int {
	at := -1
	for i, s := range e.Names {
		if fits(s) && (at < 0 || s.Expires < e.Names[at].Expires) {
			at = i
		}
	}
	return at
}
