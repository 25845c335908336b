package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"mknet/internal/crash"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var replySent = crash.New("api.reply-sent")

// call is a request with its state.
type call struct {
	s     *Server
	route *route // nil: the path does not exist
	r     *http.Request
	conn  *passConn // nil over TCP
	peer  endpoint.Process
	id    endpoint.Generation // generation or lease in the path
	// attachment is in the path, in place of a generation. If it has no endpoint, id is zero.
	attachment endpoint.Attachment
	query      url.Values
	body       []byte
	ns         *os.File                        // nil after a handler has taken it
	about      []any                           // log attributes from the handler
	name       string                          // of the endpoint, for the log
	answer     func(http.ResponseWriter) error // writes a reply that is not JSON
}

// takeNS returns the descriptor. The caller owns it.
func (c *call) takeNS() *os.File {
	f := c.ns
	c.ns = nil
	return f
}

// note adds an endpoint to the call's log line.
func (c *call) note(a endpoint.Attachment, gen endpoint.Generation) {
	if a != (endpoint.Attachment{}) {
		c.about = append(c.about, "endpoint", a.String())
	}
	if !gen.IsZero() {
		c.about = append(c.about, "generation", gen.String())
	}
	if c.name == "" { // now, because a DEL leaves no record
		ep, _ := c.s.cfg.Parts.Endpoints.Find(api.Selector{Attachment: a, Generation: gen})
		ep.Attachment = cmp.Or(ep.Attachment, a)
		c.name = records.Name(ep)
	}
}

// noteNew is note for a request that may have failed to make its endpoint.
func (c *call) noteNew(req api.CreateRequest, gen endpoint.Generation) {
	c.name = records.Name(endpoint.Endpoint{Attachment: req.Attachment, Pod: req.Pod})
	c.note(req.Attachment, gen)
}

// bound is a route as an http.Handler.
type bound struct {
	s *Server
	*route
}

func (b bound) ServeHTTP(w http.ResponseWriter, r *http.Request) { b.s.handle(w, r, b.route) }

// ServeHTTP handles unknown paths itself, because http.ServeMux redirects them or
// replies without JSON.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if _, ok := s.find(r, r.Method); ok {
		s.mux.ServeHTTP(w, r)
	} else {
		s.handle(w, r, nil)
	}
}

func (s *Server) find(r *http.Request, method string) (bound, bool) {
	with := *r
	with.Method = method
	h, _ := s.mux.Handler(&with)
	b, ok := h.(bound)
	return b, ok
}

// handle answers one request.
func (s *Server) handle(w http.ResponseWriter, r *http.Request, route *route) {
	s.calls.Add(1)
	defer s.calls.Add(-1)
	begun := time.Now()
	c := &call{s: s, route: route, r: r}
	c.conn, c.peer = callerOf(r)
	value, err := c.run(w)
	if c.ns != nil {
		_ = c.ns.Close() // no handler has taken it
	}
	var status int
	var refused *api.Error
	if err != nil {
		status, refused = toError(err)
		s.write(w, status, refused)
	} else if status = route.status; c.answer == nil {
		s.write(w, status, value)
	} else if err := c.answer(w); err != nil {
		s.log.Warn("the answer was not delivered", "route", route.pattern, "peerPid", c.peer.PID, "err", err)
	}
	if crash.Enabled && route != nil && r.Method != http.MethodGet {
		_ = http.NewResponseController(w).Flush() // send the reply before the crash point
		replySent.At(strings.ReplaceAll(route.pattern, " ", ""))
	}
	c.log(status, refused, time.Since(begun))
}

// run does everything except the reply.
func (c *call) run(w http.ResponseWriter) (value any, err error) {
	defer c.s.survive(&err, "method", c.r.Method, "route", c.r.URL.Path)
	if err := c.prepare(w); err != nil {
		return nil, err
	}
	ctx, deadline := c.r.Context(), c.s.limits.Read
	if l := c.s.limiters[c.route.kind]; l != nil {
		if err := l.enter(ctx, c.s.limits); err != nil {
			return nil, err
		}
		defer l.leave()
		deadline = l.deadline
	}
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	return c.route.do(ctx, &c.s.cfg.Parts, c)
}

// survive turns the panic of a call into its error. Defer it.
func (s *Server) survive(err *error, attrs ...any) {
	if p := recover(); p != nil {
		s.log.Error("call panicked", append(attrs, "err", fmt.Sprint(p), "stack", string(debug.Stack()))...)
		*err = api.Errorf(api.Internal, "a defect in mknetd ended the call: %v", p)
	}
}

// prepare reads the whole request and checks it.
func (c *call) prepare(w http.ResponseWriter) error {
	// Read the body even if the request is wrong: any part may come with a descriptor,
	// which must not be left for the next request.
	bodyErr := c.readBody(w)
	if c.conn != nil {
		var err error
		if c.ns, err = c.conn.take(); c.ns != nil || err != nil {
			// Close the connection afterwards: a late descriptor of this request could
			// look like one of the next.
			w.Header().Set("Connection", "close")
		}
		if err != nil {
			return err
		}
	}
	bad := func(format string, args ...any) error { return api.Errorf(api.InvalidArgument, format, args...) }
	switch rt := c.route; {
	case rt == nil:
		return c.noRoute(w)
	case c.conn == nil && !rt.remote:
		return api.Errorf(api.Unsupported, "%s: is served on the Unix socket only", rt.pattern)
	case bodyErr != nil:
		return bodyErr
	case len(c.body) > 0 && rt.body == noBody:
		return bad("%s: takes no body", rt.pattern)
	case len(c.body) == 0 && rt.body == wantsBody:
		return bad("%s: body is empty, want a JSON object", rt.pattern)
	case c.ns != nil && !rt.ns:
		return bad("%s: takes no descriptor", rt.pattern)
	}
	if ct := c.r.Header.Get("Content-Type"); ct != "" && len(c.body) > 0 {
		if media, _, err := mime.ParseMediaType(ct); err != nil || media != "application/json" {
			return bad("content type %.64q: want application/json", ct)
		}
	}
	var err error
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return bad("query: %s", err)
	}
	for name, values := range c.query {
		if !slices.Contains(c.route.query, name) {
			return api.Errorf(api.InvalidArgument, "query parameter %.64q is not known", name).
				WithReason(api.UnknownParameter, endpoint.Args{"name": fmt.Sprintf("%.64s", name)})
		}
		if len(values) != 1 {
			return bad("query parameter %q occurs %d times", name, len(values))
		}
	}
	if c.r.PathValue("network") != "" {
		return c.findByAttachment()
	}
	if id := cmp.Or(c.r.PathValue("generation"), c.r.PathValue("lease")); id != "" {
		c.id, err = endpoint.ParseGeneration(id)
		c.note(endpoint.Attachment{}, c.id)
	}
	return err
}

// noRoute returns an error with the methods that the path supports, if any.
func (c *call) noRoute(w http.ResponseWriter) error {
	var allow []string
	for _, m := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete} {
		if _, ok := c.s.find(c.r, m); ok {
			allow = append(allow, m)
		}
	}
	if len(allow) == 0 {
		return api.Errorf(api.NotFound, "%.16s %.64q: no such route", c.r.Method, c.r.URL.Path).
			WithReason(api.UnknownRoute, nil)
	}
	methods := strings.Join(allow, ", ")
	w.Header().Set("Allow", methods)
	refusal := api.Errorf(api.Unsupported, "%.16s %.64q: the path takes only %s", c.r.Method, c.r.URL.Path, methods)
	return statusError{http.StatusMethodNotAllowed, refusal.WithReason(api.UnknownRoute, nil)}
}

// readBody reads the body within Limits.Body. Then it removes the deadline, because the
// server reads on to notice a disconnected caller, and a deadline would look the same.
func (c *call) readBody(w http.ResponseWriter) error {
	rc := http.NewResponseController(w)
	err := rc.SetReadDeadline(time.Now().Add(c.s.limits.Body))
	if err != nil {
		return err
	}
	if c.body, err = io.ReadAll(http.MaxBytesReader(w, c.r.Body, api.MaxBodyBytes)); err != nil {
		w.Header().Set("Connection", "close")
		return api.Errorf(api.InvalidArgument, "read the body: %s (at most %d bytes, within %s)", err, api.MaxBodyBytes, c.s.limits.Body)
	}
	return rc.SetReadDeadline(time.Time{})
}

// decode reads the body as a JSON object and checks it.
func (c *call) decode(v any) error {
	if err := api.Decode(c.body, v); err != nil {
		return c.badBody(err)
	}
	if err := checkFirstPolicy(c.body, v); err != nil {
		return err
	}
	if v, ok := v.(interface{ Validate() error }); ok {
		return v.Validate()
	}
	return nil
}

// badBody returns the refusal for an error of api.Decode.
func (c *call) badBody(err error) error {
	refusal := api.Errorf(api.InvalidArgument, "%s: body: %s", c.route.pattern, err)
	if field, ok := errors.AsType[*api.UnknownFieldError](err); ok {
		return refusal.WithReason(api.UnknownField, endpoint.Args{"name": fmt.Sprintf("%.64s", field.Name)})
	}
	return refusal
}

// write sends a whole reply or nothing.
func (s *Server) write(w http.ResponseWriter, status int, value any) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if value == nil {
		limitWriting(w, s.limits.Reply)
		w.WriteHeader(status)
		return
	}
	body, err := json.Marshal(withLists(value))
	if err != nil {
		s.log.Error("a reply cannot be written as JSON", "err", err)
		status = http.StatusInternalServerError
		body, _ = json.Marshal(api.Errorf(api.Internal, "a defect in mknetd: the reply cannot be written as JSON"))
	}
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", fmt.Sprint(len(body)))
	limitWriting(w, s.limits.Reply) // only now, because a busy node takes seconds to encode a long list
	w.WriteHeader(status)
	_, _ = w.Write(body) // the caller may be gone
}

// limitWriting disconnects a caller that has not read its reply after this time.
func limitWriting(w http.ResponseWriter, limit time.Duration) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(limit)) // fails if the caller is gone
}

// withLists replaces null lists and maps in a reply by empty ones.
func withLists(reply any) any {
	if reflect.TypeOf(reply).Kind() != reflect.Struct {
		return reply
	}
	v := reflect.New(reflect.TypeOf(reply)).Elem()
	v.Set(reflect.ValueOf(reply))
	for i := range v.NumField() {
		switch f := v.Field(i); {
		case f.Kind() == reflect.Slice && f.IsNil():
			f.Set(reflect.MakeSlice(f.Type(), 0, 0))
		case f.Kind() == reflect.Map && f.IsNil():
			f.Set(reflect.MakeMap(f.Type()))
		}
	}
	return v.Interface()
}

// log writes a log line and updates the metrics.
func (c *call) log(status int, refused *api.Error, took time.Duration) {
	route := "other"
	if c.route != nil {
		route = c.route.pattern
	}
	quiet := c.r.Method == http.MethodGet || c.route != nil && c.route.quiet
	attrs := []any{"method", c.r.Method, "route", fmt.Sprintf("%.128s", c.r.URL.Path), "status", status, "took", took.Round(time.Microsecond).String(), "peerPid", c.peer.PID, "peerComm", c.peer.Comm}
	// W3C Trace Context, section 3.2: 55 hexadecimal digits and '-'.
	if t := c.r.Header.Get(api.TraceHeader); len(t) == 55 && strings.Trim(t, "0123456789abcdef-") == "" {
		attrs = append(attrs, "trace", t)
	}
	c.s.logCall(route, c.name, quiet, refused, took, append(attrs, c.about...))
}

// logCall ends the log line of a call in either protocol. name is that of its endpoint, if it has one.
func (s *Server) logCall(route, name string, quiet bool, refused *api.Error, took time.Duration, attrs []any) {
	var code api.Code
	if refused != nil {
		code = refused.Code
		attrs = append(attrs, "code", string(code), "err", refused.Message)
	}
	if name != "" {
		attrs = append(attrs, "name", name)
	}
	switch {
	case code == api.Internal:
		s.log.Error("call", attrs...)
	case quiet:
		s.log.Debug("call", attrs...)
	default:
		s.log.Info("call", attrs...)
	}
	if s.cfg.Observe != nil {
		s.cfg.Observe(route, string(code), took)
	}
}
