package nft

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// A table has one hash set for each length of its prefixes, so a match costs the same for two
// prefixes and for thousands.
func prefixSet(bits int) string { return fmt.Sprint("prefixes-", bits) }

// InPrefixes returns matches for the address at this offset. One of them matches if the address
// is in t.Prefixes, so write a rule for each.
func (t Table) InPrefixes(offset uint32) (matches [][]Expression) {
	for _, bits := range t.prefixLengths() {
		match := InPrefix(offset, netip.PrefixFrom(t.Prefixes[0].Addr(), bits))
		match[len(match)-1] = &expr.Lookup{SourceRegister: Register, SetName: prefixSet(bits)}
		matches = append(matches, match)
	}
	return matches
}

func (t Table) prefixLengths() (lengths []int) {
	for _, p := range t.Prefixes {
		lengths = append(lengths, p.Bits())
	}
	slices.Sort(lengths)
	return slices.Compact(lengths)
}

func (t Table) addPrefixes(c *nftables.Conn) error {
	const firstID = 100 // behind those of the other sets
	for _, bits := range t.prefixLengths() {
		var starts []netip.Addr
		for _, p := range t.Prefixes {
			if p.Bits() == bits {
				starts = append(starts, p.Masked().Addr())
			}
		}
		if err := t.addSet(c, prefixSet(bits), firstID+uint32(bits), starts); err != nil {
			return err
		}
	}
	return nil
}

// addSet adds a set of addresses, or replaces its content.
func (t Table) addSet(c *nftables.Conn, name string, id uint32, addresses []netip.Addr) error {
	set := &nftables.Set{Table: t.table(), Name: name, ID: id, KeyType: t.addressType()}
	if err := c.AddSet(set, nil); err != nil {
		return err
	}
	c.FlushSet(set)
	for part := range slices.Chunk(addresses, elementsEach) {
		elements := make([]nftables.SetElement, len(part))
		for i, a := range part {
			elements[i].Key = a.AsSlice()
		}
		if err := c.SetAddElements(set, elements); err != nil {
			return err
		}
	}
	return nil
}
