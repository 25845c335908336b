package api_test

import (
	"context"

	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records/published"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
)

func (*fake) SetRuntimePart(
	_ context.Context, gen endpoint.Generation, list func(endpoint.Endpoint) (lists.List, error),
	ports []published.Port, _ *endpoint.Bandwidth, _ endpoint.Process,
) (endpoint.Endpoint, specapi.PolicyChange, error) {
	ep := endpoint.Endpoint{Generation: gen, RuntimePorts: published.Texts(ports)}
	_, err := list(ep)
	return ep, specapi.PolicyChange{Results: []specapi.PolicyResult{{Action: "changed"}}}, err
}
