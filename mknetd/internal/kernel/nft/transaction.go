package nft

import (
	"encoding/binary"
	"errors"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// transactionOn returns a connection that can only Flush. It corrects the messages on their way to
// the socket, and TestDial is the library's only hook for that.
func transactionOn(socket *netlink.Conn) *nftables.Conn {
	return &nftables.Conn{TestDial: func(batch []netlink.Message) (replies []netlink.Message, err error) {
		for _, m := range batch {
			shortenDirections(m)
		}
		if batch == nil { // the library waits for a reply
			replies, err = socket.Receive()
		} else {
			_, err = socket.SendMessages(batch)
		}
		if wrapped, ok := errors.AsType[*netlink.OpError](err); ok {
			err = wrapped.Err // the library wraps it again
		}
		return replies, err
	}}
}

// shortenDirections gives the last attribute of "ct original" its one byte. google/nftables v0.3.0
// sends four, and the kernel logs a warning for each. The other three become padding.
func shortenDirections(m netlink.Message) {
	const sentBytes = 4
	if m.Header.Type != unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_NEWRULE {
		return
	}
	for _, e := range nlio.Behind(m.Data, nl.SizeofNfgenmsg).Get(unix.NFTA_RULE_EXPRESSIONS).All() {
		data := e.Get(unix.NFTA_EXPR_DATA)
		if e.Get(unix.NFTA_EXPR_NAME).Text() == "ct" && len(data.Get(unix.NFTA_CT_DIRECTION)) == sentBytes {
			last := data[len(data)-unix.NLA_HDRLEN-sentBytes:]
			binary.NativeEndian.PutUint16(last, unix.NLA_HDRLEN+1)
		}
	}
}
