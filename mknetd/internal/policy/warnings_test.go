package policy

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestWarningsWithACodeComeFirstAndOnce(t *testing.T) {
	change := api.PolicyChange{Warnings: []string{"plain"}}
	warn(&change, api.NoResolver, "no resolver")
	WarnNotStored(&change, errors.New("the record"))
	WarnNotStored(&change, errors.New("the edits"))
	if !slices.Equal(change.Reasons, []endpoint.Reason{api.NoResolver, api.NotStored}) {
		t.Errorf("got the reasons %q, want each once", change.Reasons)
	}
	if w := change.Warnings; len(w) != 3 || w[0] != "no resolver" || !strings.HasSuffix(w[1], "the record") {
		t.Errorf("got the warnings %q, want them in the order of the reasons, and the plain one last", w)
	}
}
