package client

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ask runs one request and reads the answer. fault returns the fault of an answer, if there
// is one. It may be nil.
func ask[T any](ctx context.Context, c *Client, r request, fault func(T) string) (T, error) {
	var out, none T
	if err := c.call(ctx, r, &out); err != nil {
		return none, err
	}
	if fault != nil {
		if why := fault(out); why != "" {
			return out, c.bad(r, "%s", why) // the caller may have to undo the call
		}
	}
	return out, nil
}

// endpointRoute returns the route of one endpoint.
func endpointRoute(method string, gen endpoint.Generation, action string) string {
	return method + " /v1/endpoints/" + gen.String() + action
}

// Health asks whether mknetd would accept an ADD now.
func (c *Client) Health(ctx context.Context) (api.Health, error) {
	return ask[api.Health](ctx, c, request{route: "GET /v1/daemon/health"}, nil)
}

// Config returns mknetd's current configuration.
func (c *Client) Config(ctx context.Context) (api.DaemonConfig, error) {
	return ask[api.DaemonConfig](ctx, c, request{route: "GET /v1/daemon/config"}, nil)
}

// CreateEndpoint makes an endpoint (CNI ADD). ns is the namespace's descriptor, or nil if
// req.NetnsPath names it. It stays open. If the answer is about another attachment, the
// error is a *ReplyError, and the endpoint may exist.
func (c *Client) CreateEndpoint(ctx context.Context, req api.CreateRequest, ns *os.File) (endpoint.Endpoint, error) {
	r := request{route: "POST /v1/endpoints", body: req, ns: ns}
	return ask(ctx, c, r, func(ep endpoint.Endpoint) string { return checkAttachment(ep, req.Attachment) })
}

// Endpoints lists the endpoints that the filter selects.
func (c *Client) Endpoints(ctx context.Context, f api.Filter) ([]endpoint.Endpoint, error) {
	q := url.Values{"network": {f.Network}, "containerID": {f.ContainerID}, "ifName": {f.IfName}, "state": {string(f.State)}, "sandboxID": {f.SandboxID}}
	out, err := ask(ctx, c, request{route: "GET /v1/endpoints", query: q, limit: maxSurveyBytes}, func(list api.EndpointList) string {
		for _, ep := range list.Endpoints {
			if why := checkAttachment(ep, ep.Attachment); why != "" {
				return why
			}
		}
		return ""
	})
	return out.Endpoints, err
}

// GetEndpoint returns one endpoint.
func (c *Client) GetEndpoint(ctx context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	return ask(ctx, c, request{route: endpointRoute("GET", gen, "")}, func(ep endpoint.Endpoint) string { return checkGeneration(ep, gen) })
}

// CheckEndpoint compares an endpoint with the kernel (CNI CHECK). If sel is not zero, it
// must match the endpoint.
func (c *Client) CheckEndpoint(ctx context.Context, gen endpoint.Generation, sel api.Selector) (api.CheckReply, error) {
	r := request{route: endpointRoute("POST", gen, "/check")}
	if sel != (api.Selector{}) {
		r.body = sel
	}
	return ask(ctx, c, r, func(rep api.CheckReply) string { return checkGeneration(rep.Endpoint, gen) })
}

// DeleteEndpoint deletes one generation (CNI DEL). If the endpoint does not exist, the
// reply's Deleted is zero and there is no error.
func (c *Client) DeleteEndpoint(ctx context.Context, gen endpoint.Generation) (api.DeleteReply, error) {
	return ask(ctx, c, request{route: endpointRoute("DELETE", gen, "")}, checkDeleted(gen))
}

// Delete deletes the endpoint that req selects. ns is the namespace's descriptor or nil. It
// stays open.
func (c *Client) Delete(ctx context.Context, req api.DeleteRequest, ns *os.File) (api.DeleteReply, error) {
	return ask(ctx, c, request{route: "POST /v1/delete", body: req, ns: ns}, checkDeleted(req.Generation))
}

// Bind gives an endpoint to a sandbox generation. ns is the descriptor of the endpoint's
// namespace or nil. It stays open.
func (c *Client) Bind(ctx context.Context, req api.BindRequest, ns *os.File) (api.BindReply, error) {
	return ask(ctx, c, request{route: "POST /v1/bind", body: req, ns: ns}, func(rep api.BindReply) string {
		if gen := req.Selector.Generation; !gen.IsZero() && rep.Endpoint.Generation != gen {
			return checkGeneration(rep.Endpoint, gen)
		}
		return checkBinding(rep, req.Sandbox)
	})
}

// Unbind ends a binding.
func (c *Client) Unbind(ctx context.Context, gen endpoint.Generation, req api.UnbindRequest) error {
	return c.call(ctx, request{route: endpointRoute("POST", gen, "/unbind"), body: req}, nil)
}

// Provision makes an endpoint in a new namespace of mknetd, and binds it.
func (c *Client) Provision(ctx context.Context, req api.ProvisionRequest) (api.BindReply, error) {
	return ask(ctx, c, request{route: "POST /v1/provision", body: req}, func(rep api.BindReply) string { return checkBinding(rep, req.Sandbox) })
}

// Release unbinds and deletes an endpoint.
func (c *Client) Release(ctx context.Context, req api.ReleaseRequest) (api.DeleteReply, error) {
	return ask(ctx, c, request{route: "POST /v1/release", body: req}, checkDeleted(req.Generation))
}

// GC deletes the endpoints that are no longer in use (CNI GC).
func (c *Client) GC(ctx context.Context, req api.GCRequest) (api.GCReply, error) {
	return ask[api.GCReply](ctx, c, request{route: "POST /v1/gc", body: req, limit: maxSurveyBytes}, nil)
}

// Counters returns the counters of an endpoint, see api.CountersReply.
func (c *Client) Counters(ctx context.Context, gen endpoint.Generation) (api.CountersReply, error) {
	return ask[api.CountersReply](ctx, c, request{route: endpointRoute("GET", gen, "/counters")}, nil)
}

// ReportCounters sends the totals of an endpoint. This process must be its bound shim.
func (c *Client) ReportCounters(ctx context.Context, gen endpoint.Generation, req api.CountersReport) error {
	return c.call(ctx, request{route: endpointRoute("POST", gen, "/counters"), body: req}, nil)
}

// Allocate reserves an address of a pod pool until an endpoint uses it.
func (c *Client) Allocate(ctx context.Context, req api.LeaseRequest) (api.Lease, error) {
	return ask[api.Lease](ctx, c, request{route: "POST /v1/ipam/allocate", body: req}, nil)
}

// ReleaseLease ends a lease. It is no error if there is none.
func (c *Client) ReleaseLease(ctx context.Context, id string) error {
	return c.call(ctx, request{route: "DELETE /v1/ipam/leases/" + url.PathEscape(id)}, nil)
}

// Differences compares every kernel object of mknet with its record.
func (c *Client) Differences(ctx context.Context) (api.Differences, error) {
	return ask[api.Differences](ctx, c, request{route: "GET /v1/differences", limit: maxSurveyBytes}, nil)
}

// Probe tests the way of each endpoint's packets, and returns the losses. No packet leaves the host.
func (c *Client) Probe(ctx context.Context) (api.ProbeReply, error) {
	return ask[api.ProbeReply](ctx, c, request{route: "POST /v1/probe", limit: maxSurveyBytes}, nil)
}

// Trace sends a packet, or waits for one, and returns its path through the node.
func (c *Client) Trace(ctx context.Context, req api.TraceRequest) (api.TraceReply, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(req.WatchSeconds)*time.Second+time.Minute)
	defer cancel()
	return ask[api.TraceReply](ctx, c, request{route: "POST /v1/trace", body: req, limit: maxSurveyBytes}, nil)
}

// ApplyPolicy applies all policy documents, or none if one has a fault.
func (c *Client) ApplyPolicy(ctx context.Context, req api.PolicyApplyRequest) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: "POST /v1/policy/apply", body: req, limit: maxSurveyBytes}, nil)
}

// DeletePolicy deletes policy documents. It is no error if one does not exist.
func (c *Client) DeletePolicy(ctx context.Context, req api.PolicyDeleteRequest) (api.PolicyChange, error) {
	return ask[api.PolicyChange](ctx, c, request{route: "POST /v1/policy/delete", body: req}, nil)
}

// Policies lists the applied documents. An empty kind or name matches all.
func (c *Client) Policies(ctx context.Context, kind, name string) ([]api.PolicyDocument, error) {
	q := url.Values{"kind": {kind}, "name": {name}}
	out, err := ask[api.PolicyList](ctx, c, request{route: "GET /v1/policy", query: q, limit: maxSurveyBytes}, nil)
	return out.Documents, err
}

// The functions below return the fault of an answer: it is about another object, or makes
// no sense.

func checkAttachment(ep endpoint.Endpoint, want endpoint.Attachment) string {
	switch {
	case ep.Generation.IsZero():
		return "the endpoint has no generation"
	case !ep.State.Valid():
		return fmt.Sprintf("state %q is not known", ep.State)
	case ep.Attachment != want:
		return fmt.Sprintf("is about attachment %s, not %s", ep.Attachment, want)
	}
	return ""
}

func checkGeneration(ep endpoint.Endpoint, want endpoint.Generation) string {
	if ep.Generation != want {
		return fmt.Sprintf("is about endpoint %s, not %s", ep.Generation, want)
	}
	return checkAttachment(ep, ep.Attachment)
}

func checkBinding(rep api.BindReply, want endpoint.Sandbox) string {
	if b := rep.Endpoint.Binding; b == nil || b.Sandbox != want || len(rep.Nonce) != 32 {
		return fmt.Sprintf("the endpoint is not bound to %s, or has no nonce", want)
	}
	return checkAttachment(rep.Endpoint, rep.Endpoint.Attachment)
}

func checkDeleted(want endpoint.Generation) func(api.DeleteReply) string {
	return func(rep api.DeleteReply) string {
		if !want.IsZero() && !rep.Deleted.IsZero() && rep.Deleted != want {
			return fmt.Sprintf("endpoint %s was deleted instead", rep.Deleted)
		}
		return ""
	}
}
