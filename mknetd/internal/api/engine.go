package api

import (
	"context"
	"os"

	"mknet/mknetd/internal/api/lineapi"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Engine does the work of the routes. Its methods get validated requests and must be
// safe for concurrent use.
//
// Errors: callers get an *api.Error as it is. This package converts the typed errors of
// spec/endpoint and of contexts. All other errors become INTERNAL, with their text.
//
// Contexts end at the route's deadline (see Limits), or when the caller disconnects. To
// finish or undo work after that, use context.WithoutCancel with a new timeout.
//
// ns is the caller's namespace descriptor, or nil. The engine owns it, also if it
// returns an error. It must check it, because callers can send any file.
//
// peer is the calling process. Over TCP and from another PID namespace its PID is 0.
// Over TCP, Comm is "tls:<common name>".
type Engine interface {
	lineapi.Engine

	Create(ctx context.Context, req api.CreateRequest, ns *os.File, peer endpoint.Process) (endpoint.Endpoint, error)
	Get(ctx context.Context, gen endpoint.Generation) (endpoint.Endpoint, error)
	List(ctx context.Context, filter api.Filter) ([]endpoint.Endpoint, error)
	// Check: sel has the same generation, or is zero if the request had no body.
	Check(ctx context.Context, gen endpoint.Generation, sel api.Selector) (api.CheckReply, error)
	// Delete returns an empty reply if there was nothing to delete.
	Delete(ctx context.Context, req api.DeleteRequest, ns *os.File, peer endpoint.Process) (api.DeleteReply, error)
	Bind(ctx context.Context, req api.BindRequest, ns *os.File, peer endpoint.Process) (api.BindReply, error)
	Unbind(ctx context.Context, gen endpoint.Generation, req api.UnbindRequest, peer endpoint.Process) error
	// Attach returns an open descriptor for each queue. This package closes them after
	// it has sent them.
	Attach(ctx context.Context, gen endpoint.Generation, req api.AttachRequest, peer endpoint.Process) (api.AttachReply, []*os.File, error)
	Counters(ctx context.Context, gen endpoint.Generation) (api.CountersReply, error)
	// ReportCounters must not wait for kernel work.
	ReportCounters(ctx context.Context, gen endpoint.Generation, req api.CountersReport, peer endpoint.Process) error
	Provision(ctx context.Context, req api.ProvisionRequest, peer endpoint.Process) (api.BindReply, error)
	Release(ctx context.Context, req api.ReleaseRequest, peer endpoint.Process) (api.DeleteReply, error)
	GC(ctx context.Context, req api.GCRequest, peer endpoint.Process) (api.GCReply, error)
	// Allocate reserves an address of a pod pool. ReleaseLease returns it, if the lease
	// exists.
	Allocate(ctx context.Context, req api.LeaseRequest, peer endpoint.Process) (api.Lease, error)
	ReleaseLease(ctx context.Context, id string, peer endpoint.Process) error
	Differences(ctx context.Context) (api.Differences, error)
	// Health and Config must not wait for kernel work.
	Health(ctx context.Context) api.Health
	Config(ctx context.Context) api.DaemonConfig

	Activity(ctx context.Context) (api.ActivityList, error)
	Opened(ctx context.Context, of []endpoint.Endpoint) (api.OpenedList, error)
	Flows(ctx context.Context, req api.FlowRequest) (api.FlowPage, error)
	Trace(ctx context.Context, req api.TraceRequest) (api.TraceReply, error)
	ApplyPolicy(ctx context.Context, req api.PolicyApplyRequest, peer endpoint.Process) (api.PolicyChange, error)
	DeletePolicy(ctx context.Context, req api.PolicyDeleteRequest, peer endpoint.Process) (api.PolicyChange, error)
	// ChangeOwnPolicy calls edit while the endpoint is locked, and checks its result. An empty one removes the policy.
	ChangeOwnPolicy(ctx context.Context, gen endpoint.Generation, edit func(endpoint.Endpoint) (endpoint.Policy, error), peer endpoint.Process) (api.PolicyChange, error)
	// Policies: kind is valid or empty.
	Policies(ctx context.Context, kind policy.Kind, name string) (api.PolicyList, error)
}
