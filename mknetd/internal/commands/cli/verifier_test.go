package cli

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/kernel/datapath"
)

func TestVerifierCheck(t *testing.T) {
	cost := func(percent float64) []datapath.VerifierCost {
		return []datapath.VerifierCost{
			{Program: "from_container", Instructions: 1000, Limit: 1_000_000, Percent: 0.1},
			{Program: "to_container", Instructions: uint32(percent * 10_000), Limit: 1_000_000, Percent: percent},
		}
	}
	for _, c := range []struct {
		name     string
		form     output
		costs    []datapath.VerifierCost
		err      error
		status   int
		out, say string
	}{
		{"a small cost", "table", cost(5), nil, subcmd.ExitOK, "to_container    50000         1000000  5.00", ""},
		{"a large cost", "table", cost(99), nil, subcmd.ExitOK, "99.00", ""},
		{"a kernel that tells no cost", "json", nil, datapath.ErrNoCosts, subcmd.ExitOK, "[]", "The programs load"},
		{"as JSON", "json", cost(1), nil, subcmd.ExitOK, `"percent": 0.1`, ""},
		{"refused by the kernel", "table", nil, errors.New("invalid argument"), subcmd.ExitDiffers, "", "invalid argument"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out, say bytes.Buffer
			p := &Program{Output: subcmd.Output{Stdout: &out, Stderr: &say}}
			got := subcmd.ExitOK
			if err := p.printCosts(c.form, c.costs, c.err); err != nil {
				got = subcmd.Status(err)
				fmt.Fprint(&say, err)
			}
			if got != c.status {
				t.Errorf("status %d, want %d", got, c.status)
			}
			if !strings.Contains(out.String(), c.out) || !strings.Contains(say.String(), c.say) {
				t.Errorf("said\n%s%s\nlacks %q or %q", out.String(), say.String(), c.out, c.say)
			}
		})
	}
}
