package links

import (
	"fmt"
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
func (h *Host) isNotable(l netlink.Link) bool {
	_, isNamed := h.named.Load(l.Attrs().Name)
	isShared := l.Type() == "bridge" || l.Attrs().RawFlags&unix.IFF_LOOPBACK != 0
	return h.WatchesAllLinks || isNamed || isShared || leadsOut(l) || len(borrowers(l)) > 0
}

// foreignWatch turns the messages about objects of other programs into changes.
type foreignWatch struct {
	host    *Host
	notable sync.Map       // isNotable of each link, by index
	bridges map[int]string // what counts of each, by index
}

func (w *foreignWatch) changesOf(kind uint16, data []byte) (all []change) {
	switch kind {
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		all = appendRoute(nil, data)
	case unix.RTM_NEWADDR, unix.RTM_DELADDR:
		all = addressChanges(data)
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		return w.linkChanges(kind, data)
	default:
		return []change{{weight: always}}
	}
	for i, c := range all {
		if notable, _ := w.notable.Load(int(c.link)); c.weight == byLink && notable == true {
			all[i].weight = always
		}
	}
	return all
}

func (w *foreignWatch) linkChanges(kind uint16, data []byte) []change {
	head := nl.DeserializeIfInfomsg(data)
	if head.Family != unix.AF_UNSPEC { // a bridge reports its ports once more
		return nil
	}
	index := int(head.Index)
	l, err := netlink.LinkDeserialize(nil, data)
	notable := err != nil || w.host.isNotable(l)
	wasNotable, _ := w.notable.Swap(index, notable)
	if kind == unix.RTM_DELLINK {
		w.notable.Delete(index)
		delete(w.bridges, index)
	} else if err == nil && l.Type() == "bridge" { // its carrier and its MAC address change with its containers
		a := l.Attrs()
		state := fmt.Sprint(a.Name, " ", a.MTU, a.MasterIndex, head.Flags&(unix.IFF_UP|unix.IFF_NOARP))
		if w.bridges[index] == state {
			return nil
		}
		w.bridges[index] = state
	}
	if notable || wasNotable == true {
		return []change{{weight: always}}
	}
	return []change{{weight: byLink, nextHop: nextHop{link: uint32(index)}}}
}
