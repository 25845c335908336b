package client

import (
	"encoding/json"
	"net/http"
	"testing"

	"mknet/spec/api"
)

func TestOnlyTheReasonTellsAnOlderDaemon(t *testing.T) {
	for _, c := range []struct {
		refusal  *api.Error
		wantHint bool
	}{
		{api.Errorf(api.NotFound, "any words").WithReason(api.UnknownRoute, nil), true},
		{api.Errorf(api.InvalidArgument, "any words").WithReason(api.UnknownParameter, nil), true},
		{api.Errorf(api.InvalidArgument, "any words").WithReason(api.UnknownField, nil), true},
		{api.Errorf(api.InvalidArgument, `the user's policy: unknown field "x": no such route`), false},
	} {
		body, _ := json.Marshal(c.refusal)
		resp := &http.Response{
			StatusCode: c.refusal.Code.HTTPStatus(),
			Header:     http.Header{"Content-Type": {"application/json"}},
		}
		err := new(Client).decode(request{}, resp, body, nil)
		if hasHint := err.Error() != c.refusal.Error(); api.CodeOf(err) != c.refusal.Code || hasHint != c.wantHint {
			t.Errorf("%s: got %v, want a hint: %t", body, err, c.wantHint)
		}
	}
}
