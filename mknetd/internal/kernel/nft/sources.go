package nft

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// A table's set of noted sources. The kernel fills it, and Make empties it.
const (
	sourcesSet = "refused-sources"
	maxSources = 256
	// SourceTime is how long a source stays noted after its last packet.
	SourceTime = 10 * time.Minute
)

var noteSource = &expr.Dynset{SrcRegKey: Register, SetName: sourcesSet, Operation: unix.NFT_DYNSET_OP_UPDATE}

// NoteSource adds a packet's source to those of Sources. It does not match if the set is full,
// so put no verdict behind it.
func NoteSource(f endpoint.Family) []Expression {
	return []Expression{address(SourceIn(f)), noteSource}
}

// addSources adds the set, if a rule has NoteSource.
func (t Table) addSources(c *nftables.Conn) error {
	notes := func(rule []Expression) bool { return slices.Contains(rule, Expression(noteSource)) }
	if !slices.ContainsFunc(t.Chains, func(chain Chain) bool { return slices.ContainsFunc(chain.Rules, notes) }) {
		return nil
	}
	set := &nftables.Set{
		Table: t.table(), Name: sourcesSet, ID: 2, KeyType: t.addressType(),
		Dynamic: true, HasTimeout: true, Timeout: SourceTime, Size: maxSources,
	}
	if err := c.AddSet(set, nil); err != nil {
		return err
	}
	c.FlushSet(set)
	return nil
}

// Sources returns the noted sources of a table, sorted.
func Sources(f endpoint.Family, table string) (list []netip.Addr, err error) {
	c, socket, err := dial()
	if err != nil {
		return nil, err
	}
	elements, err := c.GetSetElements(&nftables.Set{Table: tableIn(f, table), Name: sourcesSet})
	for _, e := range elements {
		if a, ok := netip.AddrFromSlice(e.Key); ok {
			list = append(list, a)
		}
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return list, errors.Join(err, socket.Close())
}
