package firewall

import (
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

func TestCheckReadsRulesOnlyAfterAChange(t *testing.T) {
	suite.Root(t)
	l := newLab(t, "nft")
	ep, unknown := testEndpoint(endpoint.NewGeneration(), 1), testEndpoint(endpoint.NewGeneration(), 2)
	l.add(ep)
	want := func(when string, faulty int, eps ...endpoint.Endpoint) {
		t.Helper()
		if faults, err := l.fw.Check(ctx(t), eps...); err != nil || len(faults) != faulty {
			t.Errorf("%s: got %v, %v, want %d faulty endpoints", when, faults, err, faulty)
		}
	}
	want("at first", 0, ep)
	program := l.fw.restore
	l.fw.restore = "/missing"
	want("without iptables", 0, ep)
	l.fw.restore = program
	want("with a new endpoint", 1, ep, unknown)
	l.ipt("-F", ep.Generation.Chain())
	want("after a flush", 1, ep)
	want("once more", 1, ep)
}
