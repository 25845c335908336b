package api

import (
	"context"
	"reflect"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Tenants takes the statements of runtimes about their endpoints.
type Tenants interface {
	// SetRuntimePart calls list while the endpoint is locked, and returns the new record.
	SetRuntimePart(
		ctx context.Context, gen endpoint.Generation, list func(endpoint.Endpoint) (lists.List, error),
		ports []published.Port, limit *endpoint.Bandwidth, peer endpoint.Process,
	) (endpoint.Endpoint, api.PolicyChange, error)
}

// setRuntimePart replaces the list, the ports and the limit of an endpoint's runtime.
func setRuntimePart(ctx context.Context, p *Parts, c *call) (any, error) {
	part, whole, err := lists.ReadRuntimePart(c.body)
	if err != nil {
		return nil, c.badBody(err)
	}
	ports, err := published.ParseFlags(part.Published)
	if err != nil {
		return nil, api.Errorf(api.InvalidArgument, "%v", err)
	}
	var next lists.List
	state := func(ep endpoint.Endpoint) (_ lists.List, err error) {
		next, err = statedList(p.Lists, ep, part, whole)
		return next, err
	}
	ep, change, err := p.Tenants.SetRuntimePart(ctx, c.id, state, ports, part.Bandwidth, c.peer)
	if err != nil {
		return nil, err
	}
	reply := describeList(ep, next)
	reply.Result = change.Results[0].Action
	reply.Warnings = slices.Concat(change.Warnings, overrides(ep, next), lists.Inheritance(ep))
	reply.Reasons = change.Reasons
	return reply, nil
}

// statedList returns the list of a locked endpoint with the runtime's new part.
func statedList(node Lists, ep endpoint.Endpoint, part api.RuntimePart, whole *api.List) (lists.List, error) {
	if !nodepolicy.HasRuntimePart(ep) {
		return lists.List{}, api.Errorf(api.Unsupported,
			"endpoint %s: a job or a container of Docker or podman has no runtime's part: edit its list by POST", ep.Attachment)
	}
	l, err := lists.Of(ep)
	if err != nil {
		return l, err
	}
	next, err := l.Stating(part)
	if err != nil {
		return l, nodepolicy.Refusal(err)
	}
	switch {
	case whole != nil && !l.Matches(*whole) && !next.Matches(*whole):
		return l, api.Errorf(api.FailedPrecondition, `the fields beside "runtime" are edited or outdated, and a PUT `+
			`cannot apply them: send only the object in "runtime"`)
	case ep.RuntimePolicySum != 0 && l.Operator.Replaces && !reflect.DeepEqual(l.Stated(ep), next.Stated(ep)):
		return l, api.Errorf(api.FailedPrecondition, `endpoint %s: the "policy" of its ADD replaces each list: `+
			`give the ADD a "list" instead`, ep.Attachment)
	}
	return next, node.CheckChange(ep, lists.Change{Action: api.ListSet, Entries: next.Entries})
}

// describeList returns the reply to a GET, without its warnings.
func describeList(ep endpoint.Endpoint, l lists.List) api.List {
	reply := l.Describe()
	if nodepolicy.HasRuntimePart(ep) {
		reply.Runtime = l.Stated(ep)
	}
	return reply
}

// overrides warns of an operator's edits that change the effect of the runtime's part.
func overrides(ep endpoint.Endpoint, l lists.List) (warnings []string) {
	name := ep.Generation.Short()
	if !l.Operator.IsZero() && ep.RuntimePolicySum == 0 {
		warnings = append(warnings, "an operator's edits stay on top of this list until mknetd policy remove "+name)
	}
	for _, port := range ep.RevokedPorts {
		if slices.Contains(ep.RuntimePorts, port) {
			warnings = append(warnings, "an operator has closed the port "+port)
		}
	}
	if ep.RuntimeBandwidth != nil {
		warnings = append(warnings, "an operator's limit overrides yours until an operator restores yours, "+
			ep.RuntimeBandwidth.String())
	}
	return warnings
}
