package nft

import (
	"errors"
	"os"
	"testing"
	"time"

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

// A send waits in the kernel while another program changes its rules, so it can end after the deadline.
func TestLateAnswerEndsTheTransaction(t *testing.T) {
	suite.Root(t)
	c, socket, err := dialUntil(time.Now())
	must(t, err)
	defer socket.Close()
	table := sample()
	if err := table.empty(c); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a send after the deadline gives %v", err)
	}
	must(t, socket.SetWriteDeadline(time.Time{})) // as if the send had begun in time
	c.AddTable(table.table())
	must(t, table.fill(c))
	if found, err := table.Remove(); !found || err != nil {
		t.Errorf("the table is there: %t, %v", found, err)
	}
}
