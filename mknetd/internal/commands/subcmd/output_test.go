package subcmd

import (
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestOnlyTheReasonAddsAFix(t *testing.T) {
	var out strings.Builder
	warnings := []string{"first", "any words", "the DNS proxy does not run"}
	Output{Stderr: &out}.WarnOfReply(warnings, []endpoint.Reason{api.NotStored, api.NoResolver})
	if got := out.String(); strings.Count(got, "start it") != 1 || !strings.Contains(got, "any words; start it: ") {
		t.Errorf("got %q, want the fix behind the second warning only", got)
	}
}
