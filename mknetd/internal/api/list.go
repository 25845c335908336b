package api

import (
	"cmp"
	"context"
	"errors"
	"time"

	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/kernel/links"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/localports"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/traits"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// showList adds what a workload that learns or audits has needed beyond its list.
func showList(ctx context.Context, p *Parts, c *call) (any, error) {
	ep, err := p.Endpoints.Get(ctx, c.id)
	if err != nil {
		return nil, err
	}
	l, err := lists.Of(ep)
	if err != nil {
		return nil, err
	}
	reply := describeList(ep, l)
	warned := p.Lists.ListWarnings(ep, l)
	reply.Warnings = append(warned.Warnings, lists.Inheritance(ep)...)
	reply.Reasons = warned.Reasons
	if lists.AllowsAll(reply.Mode) {
		found, err := lacking(ctx, p, ep, l)
		found.AddTo(&reply)
		if err != nil {
			reply.Warnings = append(reply.Warnings, "cannot tell which entries the list lacks: "+err.Error())
		}
	}
	return reply, nil
}

func changeList(ctx context.Context, p *Parts, c *call, req api.ListRequest) (any, error) {
	if req.Action == "" {
		return nil, api.Errorf(api.InvalidArgument, "action is missing: want allow, revoke, set, remove, enforce, "+
			"audit or learn. A POST is an operator's edit, and a runtime uses PUT")
	}
	if len(req.Published) > 0 && (req.Action == api.ListAllow || req.Action == api.ListRevoke) {
		ep, err := p.Endpoints.Get(ctx, c.id)
		if err == nil && isRuntimesChild(ep) {
			return changeListAndPorts(ctx, p, c, ep, req)
		}
	}
	return changeOwnList(ctx, p, c, req)
}

func changeOwnList(ctx context.Context, p *Parts, c *call, req api.ListRequest) (api.List, error) {
	change, err := lists.ReadChange(req, time.Now())
	if err != nil {
		return api.List{}, nodepolicy.Refusal(err)
	}
	change.Resets = req.Action == api.ListRemove
	var learned suggest.Lacking
	if req.Action == api.ListEnforce { // may take seconds, so without the endpoint's lock
		learned, err = learnedBy(ctx, p, c.id)
		if err != nil {
			return api.List{}, err
		}
		change.Entries = learned.Entries
	}
	result, next, err := editList(ctx, p, c, change)
	if err != nil {
		return api.List{}, err
	}
	reply := api.List{Mode: next.ActiveMode(), Result: result.Results[0].Action, Warnings: result.Warnings}
	reply.Reasons = result.Reasons
	learned.AddTo(&reply)
	return reply, nil
}

func learnedBy(ctx context.Context, p *Parts, gen endpoint.Generation) (none suggest.Lacking, _ error) {
	ep, err := p.Endpoints.Get(ctx, gen)
	if err != nil {
		return none, err
	}
	l, err := lists.Of(ep)
	if err != nil || l.ActiveMode() != api.ListLearn {
		return none, err
	}
	return lacking(ctx, p, ep, l)
}

// lacking returns the entries that an endpoint has used since it learns or audits, and that its list lacks.
func lacking(ctx context.Context, p *Parts, ep endpoint.Endpoint, l lists.List) (suggest.Lacking, error) {
	learner := suggest.Learner{List: l, Gateway: lists.RelayAddress(ep), Refuse: func(need allowlist.Need) error {
		return p.Lists.CheckChange(ep, lists.Change{Entries: allowlist.Set{Rules: []policy.GroupEgress{need.Rule()}}})
	}}
	if traits.Of(ep).RelaysLocalhost {
		learner.Host, _ = links.HostAddresses() // without them, only the advice about localhost is missing
	}
	err := p.Flows.OfEndpoint(ctx, ep.Generation, l.Operator.Since, learner.Add)
	needs, warnings := learner.Needs()
	return suggest.LackingOf(needs, warnings, l.ActiveMode()), err
}

// editList is behind each route that changes a list, an own policy or the ports of a job. It edits while
// the endpoint is locked, so that two calls at once lose nothing.
func editList(ctx context.Context, p *Parts, c *call, change lists.Change) (api.PolicyChange, lists.List, error) {
	e := listEdit{Change: change}
	result, err := p.OwnLists.ChangeList(ctx, c.id, lists.Edit{
		OnlyCloses: change.OnlyCloses(),
		Apply:      func(ep endpoint.Endpoint) (lists.List, error) { return e.apply(p.Lists, ep) },
		Failed:     e.failed,
	}, c.peer)
	if err == nil && e.portsDiffer && result.Results[0].Action == policydir.Unchanged {
		result.Results[0].Action = policydir.Changed
	}
	result.Warnings = append(result.Warnings, e.warnings...)
	return result, e.next, cmp.Or(err, e.portsStay)
}

// listEdit is one change of one endpoint's list.
type listEdit struct {
	lists.Change
	next        lists.List
	warnings    []string
	portsDiffer bool
	undoPorts   func() error
	portsStay   error // the job has not followed a change that counts anyway
}

func (e *listEdit) failed(err error) error {
	if e.undoPorts == nil {
		return err
	}
	return errors.Join(err, e.undoPorts())
}

func (e *listEdit) apply(node Lists, ep endpoint.Endpoint) (lists.List, error) {
	l, err := lists.Of(ep)
	if err != nil && e.Action != api.ListSet {
		return l, err
	}
	if err := node.CheckChange(ep, e.Change); err != nil {
		return l, err
	}
	e.Gateway = lists.RelayAddress(ep)
	e.next, e.warnings, err = l.Edit(e.Change)
	if err != nil {
		return l, api.Errorf(api.FailedPrecondition, "%v", err)
	}
	if nodepolicy.HasRuntimePart(ep) {
		e.next = e.next.Remembering(e.Change, l)
		if ep.RuntimePolicySum == 0 && (e.Action == api.ListSet || !l.Operator.Replaces) {
			e.next = e.next.Dropping()
		}
	}
	if l.Operator.Sum() == ep.RuntimePolicySum && !e.next.Operator.Equal(l.Operator) {
		e.next.Operator = e.next.Operator.Revoking(l.Operator.Part) // the record will not have the runtime's policy again
	}
	if e.Action == api.ListAllow && l.ActiveMode() == "" && !e.OnlyCloses() {
		e.warnings = append(e.warnings, "no policy of its own had limited the endpoint's egress: "+
			"now it reaches only what you add, and what its SecurityGroups allow")
	}
	if l.AddsToNothing() && e.next.ActiveMode() != "" && (e.Action != api.ListSet || e.Policy == nil) {
		e.warnings = append(e.warnings, "the endpoint now accepts a connection only if an ingress rule allows it")
	}
	e.portsDiffer = !localports.Equal(l.Ports(), e.next.Ports())
	if e.Action == api.ListSet {
		e.warnOfKeptPorts()
	}
	if isRuntimesChild(ep) && len(ep.Ports) > 0 && (e.Action == api.ListSet || e.Resets) {
		e.warnings = append(e.warnings, portsStayOpen+localports.Words(api.LocalPorts{Published: ep.Ports}))
	}
	return e.next, e.followPorts(ep)
}

const portsStayOpen = "these ports stay open until mknetd policy revoke: "

func (e *listEdit) warnOfKeptPorts() {
	kept := e.next.Ports()
	if !e.next.Operator.KeepsPorts { // then the file has named those of localhost
		kept.Localhost = nil
	}
	if !localports.IsEmpty(kept) && len(e.Published) == 0 {
		e.warnings = append(e.warnings, portsStayOpen+localports.Words(kept))
	}
	if e.Policy == nil && len(e.next.Operator.Policy.Spec().Ingress) > 0 {
		e.warnings = append(e.warnings, "the endpoint keeps its ingress rules; a policy would replace them")
	}
	if e.next.Operator.KeepsNeighbours {
		e.warnings = append(e.warnings, "the container keeps its neighbours and published ports; a policy would close them")
	}
}

// followPorts changes the relay of a job. The driver of Docker and podman has the relays of containers.
func (e *listEdit) followPorts(ep endpoint.Endpoint) error {
	// A job that was stopped may have missed an earlier change.
	cutsOff := e.Action == api.ListSet || e.Action == api.ListRemove || (e.Action == api.ListAllow && e.OnlyCloses())
	if !lists.IsJob(ep) || (!cutsOff && !e.portsDiffer) {
		return nil
	}
	had, err := localports.Follow(ep, e.next.Ports())
	e.undoPorts = func() error {
		_, err := localports.Follow(ep, had)
		return err
	}
	if code := api.CodeOf(err); code == api.Unsupported || code == api.Unavailable {
		e.undoPorts = nil
	}
	if err == nil || !cutsOff {
		return err
	}
	if api.CodeOf(err) != api.Unsupported {
		e.portsStay = api.Retryablef(api.Unavailable,
			"the list has changed, but NOT the job's ports of localhost, so repeat this command: %v", err)
	}
	return nil
}
