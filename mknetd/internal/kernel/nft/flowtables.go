package nft

import (
	"slices"
	"strings"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// devicePrefix is NFTA_DEVICE_PREFIX of Linux 6.17, which google/nftables v0.3.0 skips.
const devicePrefix = 2

// Flowtable forwards the packets of known connections from its devices, past all chains.
type Flowtable struct {
	Family, Table, Name string
	devices, prefixes   []string
}

// Has reports whether the link is one of the devices.
func (f Flowtable) Has(link string) bool {
	return slices.Contains(f.devices, link) || slices.ContainsFunc(f.prefixes, func(p string) bool { return strings.HasPrefix(link, p) })
}

// Flowtables returns the flowtables of all programs.
func Flowtables() (all []Flowtable, err error) {
	for _, family := range []struct {
		number uint8
		name   string
	}{{unix.NFPROTO_INET, "inet"}, {unix.NFPROTO_IPV4, "ip"}, {unix.NFPROTO_IPV6, "ip6"}} {
		req := nlio.NetfilterRequestIn(family.number, unix.NFNL_SUBSYS_NFTABLES, unix.NFT_MSG_GETFLOWTABLE, unix.NLM_F_DUMP)
		if err := nlio.Netfilter.Each(req, func(a nlio.Attrs) { all = append(all, readFlowtable(family.name, a)) }); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func readFlowtable(family string, a nlio.Attrs) Flowtable {
	f := Flowtable{Family: family, Table: a.Get(nftables.NFTA_FLOWTABLE_TABLE).Text(), Name: a.Get(nftables.NFTA_FLOWTABLE_NAME).Text()}
	for kind, device := range a.Get(nftables.NFTA_FLOWTABLE_HOOK).Get(nftables.NFTA_FLOWTABLE_DEVS).All() {
		if kind == devicePrefix {
			f.prefixes = append(f.prefixes, device.Text())
		} else {
			f.devices = append(f.devices, device.Text())
		}
	}
	return f
}
