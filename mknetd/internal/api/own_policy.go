package api

import (
	"context"
	"encoding/json"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// checkFirstPolicy refuses the values that an unset variable leaves in the request for an
// endpoint. After decoding, null looks like an absent field, and the reply has no warnings.
// It also unpacks the request's list.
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
	given := map[string]endpoint.Policy{
		"policy": req.Policy, "basePolicy": req.BasePolicy, "list": endpoint.Policy(req.List),
	}
	for key, value := range given {
		switch {
		case value == "{}" && key != "list":
			return api.Errorf(api.InvalidArgument, "%s is empty, which would allow all egress: add egressDefault with reject, deny or allow", key)
		case fields[key] != nil && req.Policy == "" && req.BasePolicy == "" && req.List == "":
			return api.Errorf(api.InvalidArgument, "%s is null, which would leave the endpoint open: give it a value, or leave it out", key)
		}
	}
	unpacked, err := lists.Unpack(*req)
	if err == nil {
		err = lists.CheckRequest(unpacked)
	}
	if err != nil {
		return nodepolicy.Refusal(err)
	}
	*req = unpacked
	return nil
}

func ownPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	ep, err := p.Endpoints.Get(ctx, c.id)
	if err == nil && ep.Policy == "" {
		err = api.Errorf(api.NotFound, "endpoint %s: has no policy of its own", ep.Attachment)
	}
	if err != nil {
		return nil, err
	}
	own, err := policy.ParseOwn([]byte(ep.Policy))
	if err != nil {
		return nil, err
	}
	return lists.ExplicitText(own.Spec), nil
}

// setOwnPolicy reads the body as it is. It may be a file that a person wrote, and faults must name its lines.
func setOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	in, err := lists.ReadBody(c.body)
	if err != nil {
		return nil, nodepolicy.Refusal(err)
	}
	result, _, err := editList(ctx, p, c, lists.Change{Action: api.ListSet, Entries: in.Entries, Policy: in.Policy})
	result.Warnings = append(result.Warnings, in.ModeWarnings(c.body)...)
	return result, err
}

func removeOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	result, _, err := editList(ctx, p, c, lists.Change{Action: api.ListRemove})
	return result, err
}

// editRules allows or revokes the egress rules of the body.
func editRules(action string) handler {
	return func(ctx context.Context, p *Parts, c *call) (any, error) {
		rules, err := readEgress(c.body, action)
		if err != nil {
			return nil, err
		}
		change := lists.Change{Action: action}
		change.Entries, rules.Egress = allowlist.Split(rules.Egress)
		if len(rules.Egress) > 0 {
			change.Policy = rules
		}
		result, _, err := editList(ctx, p, c, change)
		return result, err
	}
}

func readEgress(body []byte, action string) (*lists.Document, error) {
	rules := new(lists.Document)
	if err := rules.UnmarshalJSON(body); err != nil {
		return nil, nodepolicy.Refusal(err)
	}
	if len(rules.Egress) == 0 || len(rules.Ingress) > 0 || rules.EgressDefault != "" {
		return nil, api.Errorf(api.InvalidArgument, "the rules to %s must be a policy with only egress", action)
	}
	lacksPeers := func(rule policy.GroupEgress) bool { return len(rule.To) == 0 }
	if at := slices.IndexFunc(rules.Egress, lacksPeers); at >= 0 && action == api.ListAllow {
		return nil, api.Errorf(api.InvalidArgument, "egress[%d]: has no `to`, so it would allow every address. "+
			"For every address, write the cidrs 0.0.0.0/0 and ::/0", at)
	}
	return rules, nil
}
