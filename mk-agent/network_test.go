package main

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestFlagWinsOverTheCIDsOfTheCommandLine(t *testing.T) {
	suite.Root(t)
	line := netlab.WriteFile(t, "mknet.sandbox=s mknet.generation=1 mknet.allow-cid=3 mknet.token="+strings.Repeat("1", 64))
	for _, tt := range []struct {
		flag []uint
		want []uint32
	}{{nil, []uint32{3}}, {[]uint{1, 2}, []uint32{1, 2}}} {
		n, err := newNetwork(options{cmdline: line, allowCIDs: tt.flag}, slog.New(slog.DiscardHandler))
		netlab.Must(t, err)
		if !slices.Equal(n.options.AllowedCIDs, tt.want) {
			t.Errorf("--allow-cid %v: got %v, want %v", tt.flag, n.options.AllowedCIDs, tt.want)
		}
	}
}
