package nft

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/linux/nlio"
)

// Imprint is a table as the kernel shows it, by part: "flags", "set addresses", and "chain NAME"
// for each chain. The kernel shows a rule with other bytes than it got. So compare an Imprint
// with the one that you took after Make.
type Imprint map[string][]byte

// Changed returns the names of the parts that differ, sorted.
func (i Imprint) Changed(since Imprint) []string {
	all := Imprint{}
	maps.Copy(all, i)
	maps.Copy(all, since)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(part string) bool { return bytes.Equal(i[part], since[part]) })
}

// Imprint reads the table, without its counters and noted sources. whole is false if it plainly
// differs from t: in the number of a chain's rules, or in the addresses of its set.
func (t Table) Imprint() (i Imprint, whole bool, err error) {
	c, err := nlio.Netfilter.Open()
	if err == nil {
		defer c.Close()
		i, err = nldump.Retry(func() (i Imprint, err error) {
			i, whole, err = t.read(c)
			return i, err
		})
	}
	if err != nil {
		return nil, false, fmt.Errorf("read table %s: %w", t.Name, err)
	}
	return i, whole, nil
}

func (t Table) read(c *nlio.Conn) (i Imprint, whole bool, err error) {
	// In all these requests, attribute 1 names the table.
	ask := func(kind, flags int, f func(nlio.Attrs), more ...*nl.RtAttr) {
		failed := c.Each(request(t.Family, kind, flags, append(more, nlio.Text(unix.NFTA_TABLE_NAME, t.Name))...), f)
		if !errors.Is(failed, unix.ENOENT) {
			err = errors.Join(err, failed)
		}
	}
	i, rules := Imprint{}, map[string]int{}
	ask(unix.NFT_MSG_GETTABLE, 0, func(table nlio.Attrs) { i["flags"] = slices.Clone(table.Get(unix.NFTA_TABLE_FLAGS)) })
	for _, want := range t.Chains { // not a dump, which would have the chains of all tables
		ask(unix.NFT_MSG_GETCHAIN, 0, func(chain nlio.Attrs) {
			i["chain "+want.Name] = slices.Concat(chain.Get(unix.NFTA_CHAIN_HOOK), chain.Get(unix.NFTA_CHAIN_POLICY))
		}, nlio.Text(unix.NFTA_CHAIN_NAME, want.Name))
	}
	ask(unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, func(rule nlio.Attrs) {
		chain := rule.Get(unix.NFTA_RULE_CHAIN).Text()
		rules[chain]++
		part := append(i["chain "+chain], rule.Get(unix.NFTA_RULE_HANDLE)...)
		for _, e := range rule.Get(unix.NFTA_RULE_EXPRESSIONS).All() {
			if e.Get(unix.NFTA_EXPR_NAME).Text() != "counter" {
				part = append(part, e...)
			}
		}
		i["chain "+chain] = part
	})
	var set []netip.Addr
	ask(unix.NFT_MSG_GETSETELEM, unix.NLM_F_DUMP, func(list nlio.Attrs) {
		for _, e := range list.Get(unix.NFTA_SET_ELEM_LIST_ELEMENTS).All() {
			a, _ := netip.AddrFromSlice(e.Get(unix.NFTA_SET_ELEM_KEY).Get(unix.NFTA_DATA_VALUE))
			set = append(set, a)
		}
	}, nlio.Text(unix.NFTA_SET_ELEM_LIST_SET, setName))
	i["set "+setName] = sorted(set)
	whole = bytes.Equal(sorted(set), sorted(t.Set)) && !slices.ContainsFunc(t.Chains, func(want Chain) bool { return rules[want.Name] != len(want.Rules) })
	return i, whole, err
}

func sorted(set []netip.Addr) []byte {
	return fmt.Append(nil, slices.Compact(slices.SortedFunc(slices.Values(set), netip.Addr.Compare)))
}
