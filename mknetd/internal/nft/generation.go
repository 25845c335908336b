package nft

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Generation returns a number that changes with every change of any table. It is never 0.
// google/nftables v0.3.0 cannot ask for it.
func Generation() (uint32, error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	m, err := request(unix.NFT_MSG_GETGEN, 0)
	if err = errors.Join(err, c.SetDeadline(time.Now().Add(AnswerTime))); err != nil {
		return 0, err
	}
	replies, err := c.Execute(m)
	for _, reply := range replies {
		if id := field(reply.Data[min(4, len(reply.Data)):], unix.NFTA_GEN_ID); len(id) == 4 {
			return binary.BigEndian.Uint32(id), nil
		}
	}
	return 0, errors.Join(errors.New("the kernel names no generation of nf_tables"), err)
}
