package nft

import (
	"errors"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// Generation returns a number that changes with every change of any table. It is never 0.
// google/nftables v0.3.0 cannot ask for it.
func Generation() (id uint32, err error) {
	err = nlio.Netfilter.Each(nlio.NetfilterRequest(unix.NFNL_SUBSYS_NFTABLES, unix.NFT_MSG_GETGEN, 0), func(a nlio.Attrs) {
		id = uint32(a.Get(unix.NFTA_GEN_ID).BigEndian())
	})
	if id == 0 {
		return 0, errors.Join(errors.New("the kernel names no generation of nf_tables"), err)
	}
	return id, nil
}
