package resolver

import (
	"net/netip"
	"strings"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/names/forwarder"
)

// learn opens the addresses of the answer to a query for text, under one listed name.
func (g *gate) learn(o grant, text string, addresses []netip.Addr, a forwarder.Answer) error {
	expires := learned.After(g.life(o.Reply, a.TTL))
	short, isService := strings.CutSuffix(o.name.String(), ".svc."+g.ClusterDomain)
	if isService && o.PodList {
		o.name.Spare = learned.OfService
	}
	err := g.writer.Learn(o.name, listing(o.Reply), o.withPairs(addresses), expires)
	if err != nil || !isService || !o.PodList || !o.TLS || len(addresses) > maxSpelledAddresses {
		return err
	}
	spellings := shortNames(short)
	if len(a.Aliases) > 0 && text == o.name.String() {
		spellings = append(spellings, a.Aliases[0]) // the target of an ExternalName
	}
	for _, spelling := range spellings {
		other := grant{new(g.writer.Secret.Spelling(o.name, spelling)), o.Reply}
		pairs := other.withPairs(addresses)[len(addresses):]
		if err := g.writer.Learn(other.name, listing(o.Reply), pairs, expires); err != nil {
			return err
		}
	}
	return nil
}

// maxSpelledAddresses keeps the pairs of a large headless Service from evicting its addresses.
const maxSpelledAddresses = learned.MaxAddresses / 16

// shortNames returns what a pod's search domains complete to the Service NAME.NAMESPACE.
func shortNames(short string) []string {
	names := []string{short + ".svc", short}
	if dot := strings.LastIndexByte(short, '.'); dot > 0 {
		names = append(names, short[:dot])
	}
	return names
}
