package nft

import (
	"errors"
	"testing"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/suite"
)

func TestRefusedTransactionLeavesNothing(t *testing.T) {
	suite.Root(t)
	table := sample()
	table.Chains[0].Rules = append(table.Chains[0].Rules, []Expression{&expr.Verdict{Kind: expr.VerdictJump, Chain: "no"}})
	if _, err := table.Make(); !errors.Is(err, unix.ENOENT) {
		t.Errorf("a jump to a missing chain gives %v, want ENOENT", err)
	}
	if found, err := table.Remove(); found || err != nil {
		t.Errorf("the table is there: %t, %v", found, err)
	}
}
