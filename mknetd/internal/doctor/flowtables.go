package doctor

import (
	"context"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/quote"
	"mknet/spec/endpoint"
)

// checkFlowtables also names endpoints without a policy, because their first one would not end
// their connections either.
func checkFlowtables(_ context.Context, n *Input) (found []Finding) {
	all, err := nft.Flowtables()
	if err != nil && !lacksNFTables(err) {
		return one("the flowtables cannot be checked: "+err.Error(), "run doctor again")
	}
	n.noteError(err, nfTables.fix)
	for _, f := range all {
		inside := slices.DeleteFunc(slices.Clone(n.endpoints), func(ep endpoint.Endpoint) bool { return !f.Has(ep.HostLink) })
		if len(inside) == 0 {
			continue
		}
		found = append(found, Finding{
			What: fmt.Sprintf("flowtable %s of the nftables table %s has the link of %s, so a change of policy does not end open connections",
				f.Name, f.Table, more(Name(inside[0])+" ("+inside[0].HostLink+")", len(inside))),
			Do: fmt.Sprintf("take the links of endpoints out of its devices: nft list flowtable %s %s %s", f.Family, quote.Word(f.Table), quote.Word(f.Name)),
		})
	}
	return found
}
