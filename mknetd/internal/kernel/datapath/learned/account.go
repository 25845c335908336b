package learned

import "container/list"

// account is one endpoint's part of the maps.
type account struct {
	order  list.List // of *held, oldest first
	place  map[Key]*list.Element
	shares map[uint64]*share // by the name's ID
	payers map[*share]bool   // those that have had a surplus
	names  int               // in the map names

	displaced *displaced // nil: none
}

// share counts the addresses that are charged to one name.
type share struct {
	name      uint64
	addresses int
	answer    int // addresses in its largest answer
}

// surplus is the number of addresses that the name has collected beyond one answer.
func (s *share) surplus() int { return s.addresses - s.answer }

// held is an address in an account. It remembers its last write, to save system calls until
// the next tick.
type held struct {
	key     Key
	share   *share
	written Tick
	last    Slot
	private bool
	adopted bool // another writer has written it
}

// charge makes k the newest address. A shared address leaves a name with a larger surplus.
func (a *account) charge(k Key, name uint64, answer int) (h *held, isNew bool) {
	if isNew = a.place[k] == nil; isNew {
		a.place[k] = a.order.PushBack(&held{key: k})
	}
	a.order.MoveToBack(a.place[k])
	h, s := a.place[k].Value.(*held), a.shares[name]
	if s == nil {
		s = &share{name: name}
	}
	s.answer = max(s.answer, answer)
	if isNew || h.share.surplus() > max(s.surplus(), 0) {
		a.discharge(h)
		a.shares[name], h.share = s, s
		if s.addresses++; s.surplus() > 0 {
			a.payers[s] = true
		}
	}
	return h, isNew
}

func (a *account) discharge(h *held) {
	if h.share != nil {
		if h.share.addresses--; h.share.addresses == 0 {
			delete(a.shares, h.share.name)
			delete(a.payers, h.share)
		}
	}
}

func (a *account) remove(k Key) {
	a.discharge(a.order.Remove(a.place[k]).(*held))
	delete(a.place, k)
}

// victim returns the oldest address of the name with the largest surplus, or else the oldest
// of all. It spares the newest addresses, which a client is about to get.
func (a *account) victim(spared int) Key {
	var payer *share
	for s := range a.payers {
		if s.surplus() <= 0 {
			delete(a.payers, s)
		} else if payer == nil || s.surplus() > payer.surplus() {
			payer = s
		}
	}
	for at, left := a.order.Front(), len(a.place)-spared; payer != nil && left > 0; at, left = at.Next(), left-1 {
		if h := at.Value.(*held); h.share == payer {
			return h.key
		}
	}
	return a.order.Front().Value.(*held).key
}
