package datapath

import "testing"

// The programs need only a small part of the verifier's limit (1,000,000 instructions,
// kernel/bpf/verifier.c: BPF_COMPLEXITY_LIMIT_INSNS).
func TestVerifierCost(t *testing.T) {
	needBPF(t)
	costs, err := MeasureVerifier()
	if err != nil {
		t.Fatal(err)
	}
	if len(costs) != 14 {
		t.Errorf("costs of %d programs, want 14", len(costs))
	}
	for _, c := range costs {
		t.Log(c)
		if c.Instructions == 0 || c.Instructions > VerifierLimit/20 {
			t.Errorf("%s: %d instructions, want 1 to %d", c.Program, c.Instructions, VerifierLimit/20)
		}
	}
}
