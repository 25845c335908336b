package learned

import (
	"net/netip"
	"time"
)

// Listed is one name of one address.
type Listed struct {
	Endpoint uint64
	Name     string
	Address  netip.Addr
	Private  bool
	Expires  time.Time
}

// List returns the addresses of the wanted endpoints that have not expired.
func (m *Maps) List(wanted func(endpoint uint64) bool) (list []Listed, err error) {
	tick, now := After(0), time.Now()
	err = each(m.Learned, func(k *Key, e *Entry) {
		if !wanted(k.Endpoint) || IsMadeUp(netip.AddrFrom16(k.Address)) {
			return
		}
		for _, slot := range e.Names {
			var name Name
			if slot.ID == 0 {
				break
			}
			if slot.Expires >= tick && m.Names.Lookup(&NameKey{k.Endpoint, slot.ID}, &name) == nil {
				expires := now.Add(time.Duration(slot.Expires-tick) << 30).Truncate(time.Second)
				list = append(list, Listed{k.Endpoint, name.String(), netip.AddrFrom16(k.Address).Unmap(), e.Flags&Private != 0, expires})
			}
		}
	})
	return list, err
}
