package datapath

import (
	"testing"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

// Package spec cannot import the programs' enum, so it has numbers of its own.
func TestReasonsAreThoseOfSpec(t *testing.T) {
	suite.Quick(t)
	for c, spec := range map[bpf.ProgramReason]policy.Reason{
		bpf.ProgramReasonENTERED: policy.Entered, bpf.ProgramReasonNO_TABLE: policy.NoTable, bpf.ProgramReasonNO_FRAGMENT: policy.NoFragment,
		bpf.ProgramReasonCT_MISS: policy.ConntrackMiss, bpf.ProgramReasonCT_HIT: policy.ConntrackHit, bpf.ProgramReasonCT_OLD: policy.ConntrackOld,
		bpf.ProgramReasonCT_FULL: policy.ConntrackFull, bpf.ProgramReasonRELATED: policy.Related, bpf.ProgramReasonCT_LIMIT: policy.FlowLimit,
		bpf.ProgramReasonACL_PASS: policy.ACLPass, bpf.ProgramReasonACL_DROP: policy.ACLDrop, bpf.ProgramReasonGROUP_PASS: policy.GroupPass,
		bpf.ProgramReasonGROUP_DROP: policy.GroupDrop, bpf.ProgramReasonPARSE_DROP: policy.ParseDrop, bpf.ProgramReasonFRAME_DROP: policy.FrameDrop,
		bpf.ProgramReasonNOT_ENFORCED: policy.NotEnforced, bpf.ProgramReasonPROBE: policy.ProbeAllowed, bpf.ProgramReasonREDIRECTED: policy.Redirected,
		bpf.ProgramReasonREDIRECTED_PEER: policy.RedirectedP, bpf.ProgramReasonTO_STACK: policy.ToHostStack, bpf.ProgramReasonDROPPED: policy.Dropped,
		bpf.ProgramReasonTO_ENDPOINT: policy.ToEndpoint,
	} {
		if uint32(c) != uint32(spec) {
			t.Errorf("%s is %d in package policy, and %d in the programs", spec, spec, c)
		}
	}
}
