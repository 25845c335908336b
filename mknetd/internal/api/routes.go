package api

import (
	"context"
	"net/http"
	"time"

	"mknet/spec/api"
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
	deleted bool     // it also answers for an attachment without an endpoint
	query   []string // allowed query parameters
	do      handler
}

// handler does the work of a route and returns the reply.
type handler func(ctx context.Context, p *Parts, c *call) (any, error)

type bodyRule int

const (
	noBody bodyRule = iota
	optionalBody
	wantsBody
)

// with reads and checks the body before it calls do.
func with[T any](do func(ctx context.Context, p *Parts, c *call, req T) (any, error)) handler {
	return func(ctx context.Context, p *Parts, c *call) (any, error) {
		var req T
		if err := c.decode(&req); err != nil {
			return nil, err
		}
		if add, ok := any(req).(interface{ LoadTime() time.Duration }); ok { // only the body tells an ADD's deadline
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(c.r.Context(), c.s.limits.Change+add.LoadTime())
			defer cancel()
		}
		return do(ctx, p, c, req)
	}
}

// routes is the whole API. Routes for descriptors and bindings are only for runtimes on
// this host, so they are not available over TCP.
var routes = []route{
	{pattern: "GET /v1/daemon/config", status: http.StatusOK, remote: true, do: daemonConfig},
	{pattern: "GET /v1/daemon/health", status: http.StatusOK, remote: true, do: health},
	{pattern: "GET /metrics", status: http.StatusOK, remote: true, do: metrics},

	{pattern: "POST /v1/endpoints", kind: change, status: http.StatusCreated, body: wantsBody, ns: true, remote: true, do: with(create)},
	{pattern: "GET /v1/endpoints", kind: read, status: http.StatusOK, remote: true, query: []string{"network", "containerID", "ifName", "state", "sandboxID", "name"}, do: list},
	{pattern: "GET /v1/endpoints/{generation}", kind: read, status: http.StatusOK, remote: true, do: getEndpoint},
	{
		pattern: "DELETE /v1/endpoints/{generation}", kind: change, status: http.StatusOK,
		remote: true, deleted: true, do: deleteByGeneration,
	},
	{
		pattern: "POST /v1/delete", kind: change, status: http.StatusOK,
		body: wantsBody, ns: true, remote: true, do: with(deleteBySelector),
	},
	{pattern: "POST /v1/endpoints/{generation}/check", kind: check, status: http.StatusOK, body: optionalBody, remote: true, do: checkEndpoint},
	{pattern: "POST /v1/gc", kind: survey, status: http.StatusOK, body: wantsBody, remote: true, do: with(collectGarbage)},
	{pattern: "GET /v1/differences", kind: survey, status: http.StatusOK, remote: true, do: differences},

	{pattern: "POST /v1/endpoints/{generation}/bind", kind: change, status: http.StatusOK, body: wantsBody, do: with(bind)},
	{pattern: "POST /v1/bind", kind: change, status: http.StatusOK, body: wantsBody, ns: true, do: with(bind)},
	{
		pattern: "POST /v1/endpoints/{generation}/unbind", kind: change, status: http.StatusNoContent,
		body: wantsBody, do: with(unbind),
	},
	{pattern: "POST /v1/endpoints/{generation}/attach", kind: change, status: http.StatusSwitchingProtocols, body: wantsBody, do: with(attach)},
	{
		pattern: "GET /v1/endpoints/{generation}/watch", kind: read, status: http.StatusSwitchingProtocols,
		do: watchEndpoint,
	},
	{pattern: "GET /v1/endpoints/{generation}/counters", kind: read, status: http.StatusOK, remote: true, do: counters},
	{
		pattern: "POST /v1/endpoints/{generation}/counters", kind: read, status: http.StatusNoContent,
		body: wantsBody, quiet: true, do: with(reportCounters),
	},
	{
		pattern: "PUT /v1/endpoints/{generation}/bandwidth", kind: change, status: http.StatusNoContent,
		body: wantsBody, do: with(setBandwidth),
	},
	{pattern: "POST /v1/provision", kind: change, status: http.StatusCreated, body: wantsBody, do: with(provision)},
	{pattern: "POST /v1/release", kind: change, status: http.StatusOK, body: wantsBody, do: with(release)},

	{
		pattern: "POST /v1/ipam/allocate", kind: change, status: http.StatusCreated,
		body: wantsBody, remote: true, do: with(allocate),
	},
	{
		pattern: "DELETE /v1/ipam/leases/{lease}", kind: change, status: http.StatusNoContent,
		remote: true, do: releaseLease,
	},

	{pattern: "GET /v1/policy", kind: read, status: http.StatusOK, remote: true, query: []string{"kind", "name"}, do: policies},
	{pattern: "POST /v1/policy/apply", kind: survey, status: http.StatusOK, body: wantsBody, do: with(applyPolicy)},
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
	{
		pattern: "POST /v1/endpoints/{generation}/policy", kind: change, status: http.StatusOK, body: wantsBody,
		do: editRules(api.ListAllow),
	},
	{pattern: "DELETE /v1/endpoints/{generation}/policy", kind: change, status: http.StatusOK, do: removeOwnPolicy},
	{
		pattern: "POST /v1/endpoints/{generation}/policy/revoke", kind: change, status: http.StatusOK,
		body: wantsBody, do: editRules(api.ListRevoke),
	},
	{pattern: "GET /v1/endpoints/{generation}/list", kind: survey, status: http.StatusOK, remote: true, do: showList},
	{
		pattern: "PUT /v1/endpoints/{generation}/list", kind: change, status: http.StatusOK,
		body: wantsBody, do: setRuntimePart,
	},
	{
		pattern: "POST /v1/endpoints/{generation}/list", kind: change, status: http.StatusOK,
		body: wantsBody, do: with(changeList),
	},
	{pattern: "GET /v1/endpoints/{generation}/ports", kind: read, status: http.StatusOK, do: localPorts},
	{
		pattern: "POST /v1/endpoints/{generation}/ports", kind: change, status: http.StatusOK,
		body: wantsBody, do: changePorts(api.ListAllow),
	},
	{
		pattern: "POST /v1/endpoints/{generation}/ports/revoke", kind: change, status: http.StatusOK,
		body: wantsBody, do: changePorts(api.ListRevoke),
	},
	{
		pattern: "GET /v1/endpoints/{generation}/usage", kind: read, status: http.StatusOK,
		remote: true, quiet: true, deleted: true, do: usage,
	},
	{pattern: "GET /v1/activity", kind: read, status: http.StatusOK, remote: true, quiet: true, do: activity},
	{pattern: "GET /v1/addresses", kind: read, status: http.StatusOK, remote: true, query: []string{"name"}, do: opened},
	{pattern: "POST /v1/flows", kind: flows, status: http.StatusOK, body: wantsBody, remote: true, quiet: true, do: with(flowPage)},
	{
		pattern: "POST /v1/flows/summary", kind: sums, status: http.StatusOK, body: wantsBody, remote: true, quiet: true,
		do: with(flowSummary),
	},
	{
		pattern: "GET /v1/wakeups", kind: read, status: http.StatusOK,
		query: []string{"network", "containerID", "ifName"}, do: wakeups,
	},
	{pattern: "POST /v1/probe", kind: survey, status: http.StatusOK, do: probe},
	{pattern: "POST /v1/trace", kind: trace, status: http.StatusOK, body: wantsBody, do: with(tracePacket)},
}
