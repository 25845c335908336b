package api

import (
	"context"
	"slices"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// narrowOwnPolicy is the inverse of widenOwnPolicy. It changes nothing unless each entry closes.
func narrowOwnPolicy(ctx context.Context, p *Parts, c *call) (any, error) {
	rules, err := readEgress(c.body, "revoke")
	if err != nil {
		return nil, err
	}
	groups, err := p.Documents.Policies(ctx, policy.KindSecurityGroup, "")
	if err != nil {
		return nil, err
	}
	var warnings []string
	change, err := p.OwnPolicies.ChangeOwnPolicy(ctx, c.id, func(ep endpoint.Endpoint) (endpoint.Policy, error) {
		spec, err := readOwn(ep.Policy)
		if err != nil {
			return "", err
		}
		if err := checkGroups(groups, ep, allowlist.Grants(rules...)); err != nil {
			return "", err
		}
		spec, warnings, err = allowlist.Revoke(spec, rules, links.Siblings(ep)...)
		if err != nil {
			return "", api.Errorf(api.FailedPrecondition, "%v", err)
		}
		return writeOwn(spec)
	}, c.peer)
	change.Warnings = append(change.Warnings, warnings...)
	return change, err
}

// checkGroups fails if a SecurityGroup of the endpoint keeps one of the entries open.
func checkGroups(groups api.PolicyList, ep endpoint.Endpoint, entries []allowlist.Grant) error {
	for _, document := range groups.Documents {
		key := policy.Key{Kind: policy.KindSecurityGroup, Name: document.Name}
		if !slices.Contains(groups.Endpoints[ep.Address], key.String()) {
			continue
		}
		objects, err := policy.Parse([]byte(document.Manifest))
		if err != nil {
			return err
		}
		for _, g := range allowlist.Grants(objects[0].(*policy.SecurityGroup).Spec.Egress...) {
			if i := slices.IndexFunc(entries, g.Opens); i >= 0 {
				return api.Errorf(api.FailedPrecondition, "%s stays open, because %s allows %s", entries[i], key, g)
			}
		}
	}
	return nil
}
