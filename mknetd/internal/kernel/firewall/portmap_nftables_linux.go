package firewall

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
)

// The chains of portmap's backend nftables.
const portmapMasquerading = "masquerading"

var portmapDNATChains = []string{"hostports", "hostip_hostports"}

var protocolNames = map[byte]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp"}

// nftRulesOfPortmap returns the rules of a chain in portmap's table.
func (f *Firewall) nftRulesOfPortmap(chain string) ([]*nftables.Rule, error) {
	if nft.LacksChain(f.family, portmapTable, chain) {
		return nil, nil
	}
	rules, err := nft.Rules(f.family, portmapTable, chain)
	if f.legacy { // such a host may have no nf_tables
		return rules, nil
	}
	return rules, err
}

// publishedInNFTables returns the ports of portmap's backend nftables. Rules of other kinds have no target.
func (f *Firewall) publishedInNFTables() (all []Mapping, _ error) {
	for _, chain := range portmapDNATChains {
		rules, err := f.nftRulesOfPortmap(chain)
		if err != nil {
			return nil, err
		}
		for _, r := range rules {
			all = append(all, mappingOf(r))
		}
	}
	return all, nil
}

// unpublishInNFTables is Unpublish for the backend nftables.
func (f *Firewall) unpublishInNFTables(isStale func(Mapping) bool) (removed []Mapping, _ error) {
	for _, chain := range portmapDNATChains {
		rules, err := f.deleteOfPortmap(chain, func(r *nftables.Rule) bool { return isStale(mappingOf(r)) })
		if err != nil {
			return removed, err
		}
		for _, r := range rules {
			removed = append(removed, mappingOf(r))
		}
	}
	if len(removed) == 0 {
		return nil, nil
	}
	_, err := f.deleteOfPortmap(portmapMasquerading, func(r *nftables.Rule) bool {
		return slices.ContainsFunc(removed, func(m Mapping) bool { return masqueradesFor(r, m) })
	})
	return removed, err
}

// deleteOfPortmap deletes the matching rules of a chain in portmap's table, and returns them.
func (f *Firewall) deleteOfPortmap(chain string, matches func(*nftables.Rule) bool) ([]*nftables.Rule, error) {
	rules, err := f.nftRulesOfPortmap(chain)
	if err != nil {
		return nil, err
	}
	rules = slices.DeleteFunc(rules, func(r *nftables.Rule) bool { return !matches(r) })
	const batchSize = 100 // the acknowledgements of a batch must fit into the socket's buffer
	for batch := range slices.Chunk(rules, batchSize) {
		var handles []uint64
		for _, r := range batch {
			handles = append(handles, r.Handle)
		}
		if err := nft.DeleteRules(f.family, portmapTable, chain, handles); err != nil {
			return nil, err
		}
	}
	return rules, nil
}

// masqueradesFor reports whether a rule like "ip saddr 127.0.0.1 ip daddr 10.66.0.2 masquerade" belongs to a port.
func masqueradesFor(r *nftables.Rule, m Mapping) bool {
	return containerOf(r) == m.ContainerID && slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
		compared, ok := e.(*expr.Cmp)
		return ok && bytes.HasSuffix(compared.Data, m.To.Addr().AsSlice()) // nft may merge both addresses
	})
}

func containerOf(r *nftables.Rule) string {
	id, _ := userdata.GetString(r.UserData, userdata.TypeComment)
	return id
}

// mappingOf reads a rule like "ip daddr 192.0.2.1 tcp dport 8080 dnat to 10.66.0.2:80". The
// sizes of the values tell them apart.
func mappingOf(r *nftables.Rule) Mapping {
	m := Mapping{ContainerID: containerOf(r)}
	var to netip.Addr
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Cmp:
			switch len(e.Data) {
			case 1:
				m.Protocol = protocolNames[e.Data[0]]
			case 2:
				m.Number = binary.BigEndian.Uint16(e.Data)
			case 4, 16:
				m.Host, _ = netip.AddrFromSlice(e.Data)
			}
		case *expr.Immediate:
			if len(e.Data) == 2 {
				m.To = netip.AddrPortFrom(to, binary.BigEndian.Uint16(e.Data))
			} else {
				to, _ = netip.AddrFromSlice(e.Data)
			}
		}
	}
	return m
}
