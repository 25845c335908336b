package nft

import (
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"github.com/mdlayher/netlink/nltest"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

func TestDirectionHasOneByte(t *testing.T) {
	var sent []netlink.Message
	c := transactionOn(nltest.Dial(func(batch []netlink.Message) ([]netlink.Message, error) {
		sent = append(sent, batch...)
		return nil, unix.EPERM
	}))
	c.AddRule(&nftables.Rule{
		Table: &nftables.Table{}, Chain: &nftables.Chain{},
		Exprs: []Expression{&expr.Ct{Key: expr.CtKeyDST, Register: Register}},
	})
	if err := c.Flush(); err == nil {
		t.Error("the socket's error is lost")
	}
	rule := nlio.Behind(sent[1].Data, nl.SizeofNfgenmsg)
	ct := rule.Get(unix.NFTA_RULE_EXPRESSIONS).Get(unix.NFTA_LIST_ELEM).Get(unix.NFTA_EXPR_DATA)
	if len(ct.Get(unix.NFTA_CT_DIRECTION)) != 1 || ct.Get(unix.NFTA_CT_DREG).BigEndian() != Register {
		t.Errorf("the expression is % x", ct)
	}
}
