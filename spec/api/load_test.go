package api

import (
	"testing"

	"mknet/spec/endpoint"
)

func TestLoadTimeCoversEachWayToAList(t *testing.T) {
	for name, c := range map[string]struct {
		request CreateRequest
		mayLoad bool
	}{
		"no rules":            {CreateRequest{}, false},
		"a stored list":       {CreateRequest{List: "build"}, true},
		"an own rule":         {CreateRequest{Policy: `{"egress": [{"protocol": "tls"}]}`}, true},
		"a pod of Kubernetes": {CreateRequest{Pod: endpoint.Pod{Namespace: "shop", Name: "web", UID: "u-1"}}, true},
		"a pod of podman":     {CreateRequest{Pod: endpoint.Pod{Name: "web"}}, false},
	} {
		if got := c.request.LoadTime(); (got > 0) != c.mayLoad {
			t.Errorf("%s: got %s more", name, got)
		}
	}
}
