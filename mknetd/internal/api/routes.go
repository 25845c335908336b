package api

import (
	"context"
	"net/http"
	"time"

	"mknet/mknetd/internal/legacy/compat"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// route describes a path of the API. The server, the OpenAPI document and its test use
// it.
type route struct {
	pattern string // as in http.ServeMux
	kind    kind
	status  int // HTTP status of success
	body    bodyRule
	ns      bool     // the request may have a namespace descriptor
	remote  bool     // available over TCP too
	quiet   bool     // called often, so logged only at level debug
	query   []string // allowed query parameters
	do      handler
}

// handler does the work of a route and returns the reply.
type handler func(ctx context.Context, e Engine, c *call) (any, error)

type bodyRule int

const (
	noBody bodyRule = iota
	optionalBody
	wantsBody
)

// with reads and checks the body before it calls do.
func with[T any](do func(ctx context.Context, e Engine, c *call, req T) (any, error)) handler {
	return func(ctx context.Context, e Engine, c *call) (any, error) {
		var req T
		if err := c.decode(&req); err != nil {
			return nil, err
		}
		if add, ok := any(req).(interface{ LoadTime() time.Duration }); ok { // only the body tells an ADD's deadline
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(c.r.Context(), c.s.limits.Change+add.LoadTime())
			defer cancel()
		}
		return do(ctx, e, c, req)
	}
}

// engineCall makes a handler from a method of the engine.
func engineCall[T, R any](method func(Engine, context.Context, T, endpoint.Process) (R, error)) handler {
	return with(func(ctx context.Context, e Engine, c *call, req T) (any, error) { return method(e, ctx, req, c.peer) })
}

// routes is the whole API. Routes for descriptors and bindings are only for runtimes on
// this host, so they are not available over TCP.
var routes = []route{
	{pattern: "GET /v1/daemon/config", status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, _ *call) (any, error) { return e.Config(ctx), nil }},
	{pattern: "GET /v1/daemon/health", status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, _ *call) (any, error) { return e.Health(ctx), nil }},
	{pattern: "GET /metrics", status: http.StatusOK, remote: true, do: metrics},

	{pattern: "POST /v1/endpoints", kind: change, status: http.StatusCreated, body: wantsBody, ns: true, remote: true, do: with(create)},
	{pattern: "GET /v1/endpoints", kind: read, status: http.StatusOK, remote: true, query: []string{"network", "containerID", "ifName", "state", "sandboxID", "name"}, do: list},
	{pattern: "GET /v1/endpoints/{generation}", kind: read, status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, c *call) (any, error) { return e.Get(ctx, c.id) }},
	{pattern: "DELETE /v1/endpoints/{generation}", kind: change, status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, c *call) (any, error) {
		return e.Delete(ctx, api.DeleteRequest{Selector: api.Selector{Generation: c.id}}, nil, c.peer)
	}},
	{pattern: "POST /v1/delete", kind: change, status: http.StatusOK, body: wantsBody, ns: true, remote: true, do: with(func(ctx context.Context, e Engine, c *call, req api.DeleteRequest) (any, error) {
		c.note(req.Attachment, req.Generation)
		return e.Delete(ctx, req, c.takeNS(), c.peer)
	})},
	{pattern: "POST /v1/endpoints/{generation}/check", kind: check, status: http.StatusOK, body: optionalBody, remote: true, do: checkEndpoint},
	{pattern: "POST /v1/gc", kind: survey, status: http.StatusOK, body: wantsBody, remote: true, do: engineCall(Engine.GC)},
	{pattern: "GET /v1/differences", kind: survey, status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, _ *call) (any, error) { return e.Differences(ctx) }},

	{pattern: "POST /v1/endpoints/{generation}/bind", kind: change, status: http.StatusOK, body: wantsBody, do: with(bind)},
	{pattern: "POST /v1/bind", kind: change, status: http.StatusOK, body: wantsBody, ns: true, do: with(bind)},
	{pattern: "POST /v1/endpoints/{generation}/unbind", kind: change, status: http.StatusNoContent, body: wantsBody, do: with(func(ctx context.Context, e Engine, c *call, req api.UnbindRequest) (any, error) {
		return nil, e.Unbind(ctx, c.id, req, c.peer)
	})},
	{pattern: "POST /v1/endpoints/{generation}/attach", kind: change, status: http.StatusSwitchingProtocols, body: wantsBody, do: with(attach)},
	{pattern: "GET /v1/endpoints/{generation}/counters", kind: read, status: http.StatusOK, remote: true, do: func(ctx context.Context, e Engine, c *call) (any, error) { return e.Counters(ctx, c.id) }},
	{pattern: "POST /v1/endpoints/{generation}/counters", kind: read, status: http.StatusNoContent, body: wantsBody, quiet: true, do: with(func(ctx context.Context, e Engine, c *call, req api.CountersReport) (any, error) {
		return nil, e.ReportCounters(ctx, c.id, req, c.peer)
	})},
	{pattern: "POST /v1/provision", kind: change, status: http.StatusCreated, body: wantsBody, do: with(func(ctx context.Context, e Engine, c *call, req api.ProvisionRequest) (any, error) {
		rep, err := e.Provision(ctx, req, c.peer)
		c.note(req.Attachment, rep.Endpoint.Generation)
		return rep, err
	})},
	{pattern: "POST /v1/release", kind: change, status: http.StatusOK, body: wantsBody, do: with(func(ctx context.Context, e Engine, c *call, req api.ReleaseRequest) (any, error) {
		c.note(endpoint.Attachment{}, req.Generation)
		return e.Release(ctx, req, c.peer)
	})},

	{pattern: "POST /v1/ipam/allocate", kind: change, status: http.StatusCreated, body: wantsBody, remote: true, do: engineCall(Engine.Allocate)},
	{pattern: "DELETE /v1/ipam/leases/{lease}", kind: change, status: http.StatusNoContent, remote: true, do: func(ctx context.Context, e Engine, c *call) (any, error) {
		return nil, e.ReleaseLease(ctx, c.id.String(), c.peer)
	}},

	{pattern: "GET /v1/policy", kind: read, status: http.StatusOK, remote: true, query: []string{"kind", "name"}, do: policies},
	{pattern: "POST /v1/policy/apply", kind: survey, status: http.StatusOK, body: wantsBody, do: engineCall(Engine.ApplyPolicy)},
	{pattern: "POST /v1/policy/delete", kind: survey, status: http.StatusOK, body: wantsBody, do: with(deletePolicy)},
	{
		pattern: "GET /v1/policy/network", kind: survey, status: http.StatusOK, remote: true,
		query: []string{"name"}, do: networkList,
	},
	{
		pattern: "POST /v1/policy/network", kind: survey, status: http.StatusOK,
		body: wantsBody, do: with(changeNetworkList),
	},
	{pattern: "GET /v1/endpoints/{generation}/policy", kind: read, status: http.StatusOK, remote: true, do: ownPolicy},
	{pattern: "PUT /v1/endpoints/{generation}/policy", kind: change, status: http.StatusOK, body: wantsBody, do: setOwnPolicy},
	{pattern: "POST /v1/endpoints/{generation}/policy", kind: change, status: http.StatusOK, body: wantsBody, do: widenOwnPolicy},
	{pattern: "DELETE /v1/endpoints/{generation}/policy", kind: change, status: http.StatusOK, do: removeOwnPolicy},
	{
		pattern: "POST /v1/endpoints/{generation}/policy/revoke", kind: change, status: http.StatusOK,
		body: wantsBody, do: narrowOwnPolicy,
	},
	{pattern: "GET /v1/endpoints/{generation}/ports", kind: read, status: http.StatusOK, do: localPorts},
	{
		pattern: "POST /v1/endpoints/{generation}/ports", kind: change, status: http.StatusOK,
		body: wantsBody, do: changePorts(jobports.Open),
	},
	{
		pattern: "POST /v1/endpoints/{generation}/ports/revoke", kind: change, status: http.StatusOK,
		body: wantsBody, do: changePorts(jobports.Revoke),
	},
	{pattern: "GET /v1/activity", kind: read, status: http.StatusOK, remote: true, quiet: true, do: activity},
	{pattern: "GET /v1/addresses", kind: read, status: http.StatusOK, remote: true, query: []string{"name"}, do: opened},
	{pattern: "POST /v1/flows", kind: flows, status: http.StatusOK, body: wantsBody, remote: true, quiet: true, do: with(flowPage)},
	{pattern: "POST /v1/trace", kind: trace, status: http.StatusOK, body: wantsBody, do: with(func(ctx context.Context, e Engine, c *call, req api.TraceRequest) (any, error) {
		if compat.WantsLines(req) {
			return traceInLines(ctx, c, req)
		}
		return e.Trace(ctx, req)
	})},
}

func create(ctx context.Context, e Engine, c *call, req api.CreateRequest) (any, error) {
	ep, err := e.Create(ctx, req, c.takeNS(), c.peer)
	c.note(req.Attachment, ep.Generation)
	return ep, err
}

func list(ctx context.Context, e Engine, c *call) (any, error) {
	f := api.Filter{
		Network: c.query.Get("network"), ContainerID: c.query.Get("containerID"), IfName: c.query.Get("ifName"),
		State: endpoint.State(c.query.Get("state")), SandboxID: c.query.Get("sandboxID"),
	}
	if f.State != "" && !f.State.Valid() {
		return nil, api.Errorf(api.InvalidArgument, "state %.64q is not known", f.State)
	}
	eps, err := e.List(ctx, f)
	if c.query.Has("name") {
		eps = endpoint.Find(eps, c.query.Get("name"))
	}
	return api.EndpointList{Endpoints: eps}, err
}

func checkEndpoint(ctx context.Context, e Engine, c *call) (any, error) {
	var sel api.Selector
	if len(c.body) > 0 {
		if err := c.decode(&sel); err != nil {
			return nil, err
		}
		if err := c.setGeneration(&sel); err != nil {
			return nil, err
		}
	}
	c.note(sel.Attachment, endpoint.Generation{})
	return e.Check(ctx, c.id, sel)
}

func bind(ctx context.Context, e Engine, c *call, req api.BindRequest) (any, error) {
	if !c.id.IsZero() {
		if err := c.setGeneration(&req.Selector); err != nil {
			return nil, err
		}
	}
	c.note(req.Attachment, endpoint.Generation{})
	return e.Bind(ctx, req, c.takeNS(), c.peer)
}

// setGeneration sets the selector's generation from the path. The body may repeat it.
func (c *call) setGeneration(sel *api.Selector) error {
	if !sel.Generation.IsZero() && sel.Generation != c.id {
		return api.Errorf(api.InvalidArgument, "generation %s in the body differs from the path", sel.Generation)
	}
	sel.Generation = c.id
	return nil
}

func deletePolicy(ctx context.Context, e Engine, c *call, req api.PolicyDeleteRequest) (any, error) {
	if n := len(req.Objects); n == 0 || n > policy.MaxDocuments {
		return nil, api.Errorf(api.InvalidArgument, "objects: has %d entries, want 1 to %d", n, policy.MaxDocuments)
	}
	for i, o := range req.Objects {
		kind, ok := policy.ParseKind(o.Kind)
		if !ok || o.Name == "" {
			return nil, api.Errorf(api.InvalidArgument, "objects[%d]: needs the kind of a policy document and its name", i)
		}
		req.Objects[i].Kind = string(kind)
	}
	return e.DeletePolicy(ctx, req, c.peer)
}

func policies(ctx context.Context, e Engine, c *call) (any, error) {
	name := c.query.Get("kind")
	kind, ok := policy.ParseKind(name)
	if name != "" && !ok {
		return nil, api.Errorf(api.InvalidArgument, "kind %.64q is not known", name)
	}
	list, err := e.Policies(ctx, kind, c.query.Get("name"))
	compat.AddSources(list.Documents)
	return list, err
}

// metrics replies in the Prometheus text format.
func metrics(_ context.Context, _ Engine, c *call) (any, error) {
	if c.s.cfg.Metrics == nil {
		return nil, api.Errorf(api.Unsupported, "this mknetd exports no metrics")
	}
	c.answer = func(w http.ResponseWriter) error {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(c.s.limits.Reply))
		c.s.cfg.Metrics.ServeHTTP(w, c.r)
		return nil
	}
	return nil, nil
}
