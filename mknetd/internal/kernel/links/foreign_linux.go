package links

import (
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// foreignLinks returns at least the used and the notable links of other programs, by index. While Watch runs, it
// asks for each of them: a list of 4,096 links takes half a second, and every ADD or DEL
// interrupts it. If a link is too new, Watch will report a change.
func (h *Host) foreignLinks(used ...int) (map[int]netlink.Link, error) {
	indexes := h.foreign.Load()
	if indexes == nil {
		return h.links()
	}
	found := map[int]netlink.Link{}
	used = slices.Sorted(slices.Values(used))
	for index, notable := range indexes.Range {
		if _, isUsed := slices.BinarySearch(used, index.(int)); !isUsed && !notable.(bool) {
			continue
		}
		l, _, err := nsHandle{route: h.route}.describeLink(linkRequest(index.(int)))
		if err != nil {
			return nil, err
		}
		if l != nil {
			found[l.Attrs().Index] = l
		}
	}
	return found, nil
}

// isNotable returns true for a link that concerns mknet even without an address or a route.
func isNotable(l netlink.Link) bool {
	return leadsOut(l) || l.Type() == "bridge" || len(borrowers(l)) > 0
}

// noteForeign keeps the indexes up to date with a message about another program's object.
func noteForeign(indexes *sync.Map, kind uint16, data []byte) {
	isLink := kind == unix.RTM_NEWLINK || kind == unix.RTM_DELLINK
	if !isLink || data[0] != unix.AF_UNSPEC { // a bridge reports its ports with its own family
		return
	}
	index := int(nl.DeserializeIfInfomsg(data).Index)
	if kind == unix.RTM_DELLINK {
		indexes.Delete(index)
		return
	}
	l, err := netlink.LinkDeserialize(nil, data)
	indexes.Store(index, err != nil || isNotable(l))
}
