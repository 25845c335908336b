package cli

import (
	"context"
	"strings"
	"testing"

	specapi "mknet/spec/api"
)

func (d *fakeDaemon) Flows(_ context.Context, req specapi.FlowRequest) (specapi.FlowPage, error) {
	return specapi.FlowPage{Ended: req.Endpoint == "ended"}, nil
}

// Without the reason, an empty list looks as if the policy had denied nothing.
func TestNoFlowsSaysIfRecordingEnded(t *testing.T) {
	flags := started(t, &fakeDaemon{})
	for name, want := range map[string]bool{"ended": true, "quiet": false} {
		status, _, errs := execute(t, Program{}, append([]string{"flows", name}, flags...)...)
		if status != 0 || strings.Contains(errs, "no longer recorded") != want {
			t.Errorf("%s: status %d, %q", name, status, errs)
		}
	}
}
