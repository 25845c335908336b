package main

import (
	"context"

	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var errNoDriver = api.Errorf(api.FailedPrecondition, "this mknetd does not serve Docker and podman; its log says why")

// ChangeOwnPolicy lets the driver store a container's policy, which must outlast the endpoint.
func (s *standalone) ChangeOwnPolicy(
	ctx context.Context, gen endpoint.Generation, edit func(endpoint.Endpoint) (endpoint.Policy, error),
	by endpoint.Process,
) (result api.PolicyChange, _ error) {
	ep, err := s.store.Get(gen)
	if err != nil || s.driver == nil || !links.OfContainerEngine(ep) {
		return s.Engine.ChangeOwnPolicy(ctx, gen, edit, by)
	}
	err = s.driver.KeepPolicy(ctx, ep.Attachment, edit, func(edit containers.Edit) (err error) {
		result, err = s.Engine.ChangeOwnPolicy(ctx, gen, edit, by)
		return err
	})
	return result, err
}

// ForgetOwnPolicy removes what the driver has stored beyond the endpoint's policy.
func (s *standalone) ForgetOwnPolicy(ctx context.Context, gen endpoint.Generation) error {
	if ep, err := s.store.Get(gen); err == nil && s.driver != nil && links.OfContainerEngine(ep) {
		return s.driver.ForgetPolicy(ctx, ep.Attachment)
	}
	return nil
}

func (s *standalone) NetworkList(ctx context.Context, name string) (api.NetworkList, error) {
	if s.driver == nil {
		return api.NetworkList{}, errNoDriver
	}
	return s.driver.NetworkList(ctx, name, s.NetworkFlows)
}

func (s *standalone) ChangeNetworkList(
	ctx context.Context, req api.NetworkListRequest, by endpoint.Process,
) (api.NetworkList, error) {
	if s.driver == nil {
		return api.NetworkList{}, errNoDriver
	}
	return s.driver.ChangeNetworkList(ctx, req, s.NetworkFlows, by)
}
