package learned

import (
	"net/netip"
	"slices"
)

// place puts a name into the slot whose loss closes least.
func (w *Writer) place(e *Entry, s Slot, now Tick) {
	take := func(fits func(Slot) bool) bool {
		at := oldest(e, fits)
		if at >= 0 {
			if old := e.Names[at]; old.ID != 0 && old.ID != s.ID && old.Expires >= now {
				w.displaceLocked(e.Key, old)
			}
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
	w.displaceLocked(e.Key, e.Names[at])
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
			s.Rules = l.Rules
			w.displaceLocked(e.Key, *s)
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
