package api

import (
	"context"
	"encoding/json"
	"errors"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// checkFirstPolicy refuses the values that an unset variable leaves in the request for an
// endpoint. After decoding, null looks like an absent field, and the reply has no warnings.
func checkFirstPolicy(body []byte, request any) error {
	var req *api.CreateRequest
	switch r := request.(type) {
	case *api.CreateRequest:
		req = r
	case *api.ProvisionRequest:
		req = &r.CreateRequest
	default:
		return nil
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return err
	}
	for key, value := range map[string]endpoint.Policy{"policy": req.Policy, "basePolicy": req.BasePolicy} {
		switch {
		case value == "{}":
			return api.Errorf(api.InvalidArgument, "%s is empty, which would allow all egress: add egressDefault with reject, deny or allow", key)
		case fields[key] != nil && req.Policy == "" && req.BasePolicy == "":
			return api.Errorf(api.InvalidArgument, "%s is null, which would leave the endpoint open: give it a value, or leave it out", key)
		}
	}
	return nil
}

func ownPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	ep, err := p.Endpoints.Get(ctx, c.id)
	if err == nil && ep.Policy == "" {
		err = api.Errorf(api.NotFound, "endpoint %s: has no policy of its own", ep.Attachment)
	}
	return ep.Policy, err
}

// setOwnPolicy passes the body on as it is. It may be a file that a person wrote, and faults
// must name its lines.
func setOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	toBody := func(endpoint.Endpoint) (endpoint.Policy, error) { return endpoint.Policy(c.body), nil }
	return p.OwnPolicies.ChangeOwnPolicy(ctx, c.id, toBody, c.peer)
}

func removeOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	toBase := func(ep endpoint.Endpoint) (endpoint.Policy, error) { return ep.BasePolicy, nil }
	change, err := p.OwnPolicies.ChangeOwnPolicy(ctx, c.id, toBase, c.peer)
	if err != nil || p.Containers == nil {
		return change, err
	}
	return change, p.Containers.ForgetOwnPolicy(ctx, c.id)
}

// widenOwnPolicy adds egress rules. It edits the policy while the endpoint is locked, so that
// two calls at once lose nothing.
func widenOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	more, err := readEgress(c.body, "add")
	if err != nil {
		return nil, err
	}
	var wasOpen bool
	change, err := p.OwnPolicies.ChangeOwnPolicy(ctx, c.id, func(ep endpoint.Endpoint) (endpoint.Policy, error) {
		spec, err := readOwn(ep.Policy)
		if err != nil {
			return "", err
		}
		wasOpen = allowlist.AllowsAll(spec)
		if wasOpen {
			spec.EgressDefault = policy.Reject
		}
		return writeOwn(allowlist.Add(spec, more))
	}, c.peer)
	if err == nil && wasOpen {
		change.Warnings = append(change.Warnings, "no policy of its own had limited the endpoint's egress: now it reaches only what you add, and what its SecurityGroups allow")
	}
	return change, err
}

// readEgress reads the body of a request to add or revoke rules.
func readEgress(body []byte, verb string) ([]policy.GroupEgress, error) {
	spec, err := readOwn(endpoint.Policy(body))
	if err != nil {
		return nil, err
	}
	if len(spec.Egress) == 0 || len(spec.Ingress) > 0 || spec.EgressDefault != "" {
		return nil, api.Errorf(api.InvalidArgument, "the rules to %s must be a policy with only egress", verb)
	}
	return spec.Egress, nil
}

func writeOwn(spec policy.SecurityGroupSpec) (endpoint.Policy, error) {
	text, err := json.Marshal(spec)
	return endpoint.Policy(text), err
}

func readOwn(p endpoint.Policy) (policy.SecurityGroupSpec, error) {
	if p == "" {
		return policy.SecurityGroupSpec{}, nil
	}
	own, err := policy.ParseOwn([]byte(p))
	if faults, ok := errors.AsType[*policy.Error](err); ok {
		return policy.SecurityGroupSpec{}, &api.Error{Code: api.InvalidArgument, Message: "the policy is refused", Details: faults.Lines()}
	}
	return own.Spec, err
}
