package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/text/cure"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// checkFlowtables also names endpoints without a policy, because their first one would not end
// their connections either.
func checkFlowtables(_ context.Context, n *Input) (found []Finding) {
	all, err := nft.Flowtables()
	if err != nil && !lacksNFTables(err) {
		return n.unreadable("the flowtables cannot be checked: " + err.Error())
	}
	n.noteError(err, nfTables.fix.text)
	for _, f := range all {
		inside := slices.DeleteFunc(n.withStandIns(), func(ep endpoint.Endpoint) bool { return !f.Has(ep.HostLink) })
		if len(inside) == 0 {
			continue
		}
		list := "nft list flowtables"
		if nftName.MatchString(f.Table) && nftName.MatchString(f.Name) {
			list = fmt.Sprintf("nft list flowtable %s %s %s", f.Family, f.Table, f.Name)
		}
		found = append(found, Finding{
			What: fmt.Sprintf("flowtable %s of the nftables table %s has the link of %s, so a change of policy does not end open connections",
				f.Name, f.Table, nameAffected(inside, inside[0].HostLink)),
			Do: "take the links of endpoints out of its devices: " + cure.AsRoot(list),
		})
	}
	return found
}

// lacksNFTables recognizes a kernel without nf_tables, which checkKernel reports.
func lacksNFTables(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP)
}
