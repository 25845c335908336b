package engine

import (
	"errors"

	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// hostsProgress says which version of /etc/hosts the running lists have.
type hostsProgress struct{ seen, applied *allowlist.Hosts }

// followHosts compiles all lists again after a start, and after each change of /etc/hosts. It acts only if two
// calls find the same version, so that a half-written file ends no connection.
func (e *Engine) followHosts(p *hostsProgress) (failed error) {
	now := policy.Hosts()
	stable := now == p.seen
	p.seen = now
	if !stable || now == p.applied {
		return nil
	}
	complete := true
	for _, ep := range e.store.Select(func(ep *endpoint.Endpoint) bool { return ep.List != "" }) {
		unlock, held := e.attachments.tryLock(ep.Attachment)
		if held != nil { // the next call finds it again
			complete = false
			continue
		}
		failed = errors.Join(failed, e.recompileLocked(ep.Generation))
		unlock()
	}
	if complete && failed == nil {
		p.applied = now
	}
	return failed
}

// recompileLocked derives an endpoint's policy from its list again. It returns only errors that may pass.
func (e *Engine) recompileLocked(gen endpoint.Generation) error {
	ep, err := e.store.Get(gen)
	if err != nil || ep.State != endpoint.Ready || e.ctx.Err() != nil {
		return unlessNotFound(err)
	}
	l, err := lists.Of(ep)
	if err != nil {
		e.log.Warn("a list cannot follow /etc/hosts", "endpoint", ep.Attachment.String(), "err", err)
		return nil
	}
	changed, _, err := e.policy.SetList(ep, policy.ListUpdate{List: l, NewBase: true, IfChanged: true})
	if api.CodeOf(err) == api.InvalidArgument {
		e.log.Warn("a list cannot follow /etc/hosts", "endpoint", ep.Attachment.String(), "err", err)
		return nil
	}
	if changed.Policy != ep.Policy {
		e.event("policy-changed", changed, endpoint.Process{})
	}
	return err
}
