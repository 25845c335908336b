// Package lineapi translates the line protocol of the runtime multikernel-linux-expt into
// calls of the engine. It keeps no state, and package api checks the caller and the limits.
//
// It implements spec/line-protocol.md.
package lineapi

import (
	"cmp"
	"context"
	stdjson "encoding/json"
	"errors"
	"os"

	"sigs.k8s.io/json"

	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Creator makes endpoints.
type Creator interface {
	Create(ctx context.Context, req api.CreateRequest, ns *os.File, peer endpoint.Process) (endpoint.Endpoint, error)
	Provision(ctx context.Context, req api.ProvisionRequest, peer endpoint.Process) (api.BindReply, error)
}

// Engine does all other work. Package engine describes the methods.
type Engine interface {
	Check(ctx context.Context, gen endpoint.Generation, sel api.Selector) (api.CheckReply, error)
	Delete(ctx context.Context, req api.DeleteRequest, ns *os.File, peer endpoint.Process) (api.DeleteReply, error)
	Unbind(ctx context.Context, gen endpoint.Generation, req api.UnbindRequest, peer endpoint.Process) error
	Release(ctx context.Context, req api.ReleaseRequest, peer endpoint.Process) (api.DeleteReply, error)
	List(ctx context.Context, filter api.Filter) ([]endpoint.Endpoint, error)
	Counters(ctx context.Context, gen endpoint.Generation) (api.CountersReply, error)

	Find(sel api.Selector) (endpoint.Endpoint, error)
	UndoProvision(ctx context.Context, gen endpoint.Generation, nonce string, peer endpoint.Process) error
	BindRuntime(ctx context.Context, gen endpoint.Generation, sandbox endpoint.Sandbox, names endpoint.Attachment, peer endpoint.Process) (endpoint.Endpoint, error)
	AttachRuntime(ctx context.Context, gen endpoint.Generation, sandbox endpoint.Sandbox, peer endpoint.Process) (*os.File, error)
	ReportRuntime(gen endpoint.Generation, report api.CountersReport, state string) error
}

// Call is one request. Use Parse, Do and Reply, in this order. After an error, go to Reply.
type Call struct {
	// Method is the request's method, or empty if mknetd does not have it.
	Method string
	// Queue is the TUN queue of a successful ATTACH. Send it with the reply, and close it.
	Queue *os.File
	// Name is that of the endpoint, for the log. It is empty if the call has found none.
	Name string

	method  method
	id      string
	in      wireEndpoint
	out     *wireEndpoint
	creator Creator
	engine  Engine
	peer    endpoint.Process
}

// Parse reads and checks a request. It ignores unknown fields, because the runtime adds
// fields without a new version.
func (c *Call) Parse(line []byte) error {
	var req struct {
		Version   int                `json:"version"`
		RequestID string             `json:"request_id"`
		Method    string             `json:"method"`
		Endpoint  stdjson.RawMessage `json:"endpoint"`
	}
	err := decode(line, &req)
	badID := endpoint.ValidateIdentifier("request_id", req.RequestID)
	if badID == nil {
		c.id = req.RequestID
	}
	m, known := methods[req.Method]
	switch {
	case err != nil, badID != nil:
		return cmp.Or(err, badID)
	case req.Version != version:
		return api.Errorf(api.Unsupported, "version %d: mknetd speaks version %d", req.Version, version)
	case !known:
		return api.Errorf(api.Unsupported, "method %.64q: mknetd does not have it (operators use `mknetd endpoints` and `mknetd doctor`)", req.Method)
	case req.Endpoint == nil:
		return api.Errorf(api.InvalidArgument, "%s: needs an endpoint", req.Method)
	}
	c.Method, c.method = req.Method, m
	if err := decode(req.Endpoint, &c.in); err != nil {
		return err
	}
	if hasPolicy(line) || hasPolicy(req.Endpoint) {
		return api.Errorf(api.Unsupported, "policy: this protocol cannot carry one, so the endpoint would stay open: use an Attachment or the REST API")
	}
	return m.validate(c.in)
}

// hasPolicy finds the unknown fields that mknetd must not ignore.
func hasPolicy(object []byte) bool {
	var fields struct{ Policy, List map[string]any }
	return stdjson.Unmarshal(object, &fields) == nil && (fields.Policy != nil || fields.List != nil)
}

func decode(text []byte, v any) error {
	repeated, err := json.UnmarshalStrict(text, v, json.DisallowDuplicateFields)
	if err = cmp.Or(api.ExplainWrongType(err), errors.Join(repeated...)); err != nil {
		return api.Errorf(api.InvalidArgument, "request: %.200s (want one JSON object in one line)", err.Error())
	}
	return nil
}

// Do runs the request for the calling process peer.
func (c *Call) Do(ctx context.Context, creator Creator, e Engine, peer endpoint.Process) error {
	c.creator = creator
	c.engine, c.peer = e, peer
	known, _ := e.Find(api.Selector{Generation: c.in.Generation}) // now, because a RELEASE leaves no record
	known.ContainerID = cmp.Or(known.ContainerID, c.in.ContainerID)
	c.Name = records.Name(known)
	return c.method.do(c, ctx)
}

// Reply returns the line for the client. refused is the call's error, or nil.
func (c *Call) Reply(refused *api.Error) ([]byte, error) {
	r := reply{Version: version, RequestID: c.id, Endpoint: c.out}
	if refused != nil {
		r.Endpoint, r.Error = nil, &wireError{refused.Code, refused.Message, refused.Retryable}
	}
	line, err := stdjson.Marshal(r)
	return append(line, '\n'), err
}
