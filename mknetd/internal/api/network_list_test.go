package api_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"mknet/mknetd/internal/policy/lists"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
)

func (*fake) NetworkList(context.Context, string) (specapi.NetworkList, error) {
	return specapi.NetworkList{}, nil
}

func (*fake) ChangeNetworkList(
	_ context.Context, req specapi.NetworkListRequest, _ endpoint.Process,
) (specapi.NetworkList, error) {
	return specapi.NetworkList{Mode: specapi.ListEnforce, Allow: req.Entries, Changed: true, Result: "changed"}, nil
}

func (*fake) CheckChange(endpoint.Endpoint, lists.Change) error { return nil }

func (*fake) ListWarnings(endpoint.Endpoint, lists.List) (none specapi.PolicyChange) { return none }

func (*fake) OfEndpoint(context.Context, endpoint.Generation, time.Time, func([]specapi.Flow)) error {
	return nil
}

func TestFaultyChangesOfANetwork(t *testing.T) {
	s := serve(t, &fake{})
	for _, request := range []string{
		`{"action":"learn"}`,
		`{"network":"jobs"}`,
		`{"network":"jobs","action":"Allow","entries":["example.org"]}`,
		`{"network":"jobs","action":"allow"}`,
		`{"network":"jobs","action":"remove","entries":["example.org"]}`,
	} {
		if status, _, body := s.do(t, "POST", "/v1/policy/network", request); status != http.StatusBadRequest {
			t.Errorf("%s: got %d %s", request, status, body)
		}
	}
}
