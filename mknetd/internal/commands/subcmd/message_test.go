package subcmd

import (
	"fmt"
	"testing"

	specapi "mknet/spec/api"
)

func TestMessageHasEachDetailOnce(t *testing.T) {
	refused := &specapi.Error{Code: specapi.InvalidArgument, Message: "refused", Details: []string{"one", "t\nwo"}}
	const details = "\n  one\n  t\\nwo"
	for want, err := range map[string]error{
		"refused" + details:                    refused,
		"job: refused" + details:               Exit(125, fmt.Errorf("job: %w", refused)),
		"refused" + details + "\n  -> restart": fmt.Errorf("%w\n  -> restart", refused),
		"refused: one\n  t\\nwo":               fmt.Errorf("%w: one", refused),
	} {
		if got := Message(err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
