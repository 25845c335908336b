package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mknet/internal/crash"
	"mknet/internal/wakeup"
	"mknet/spec/api"
)

var (
	requestSent   = crash.New("client.request-sent")
	replyReceived = crash.New("client.reply-received")
)

// Limits of answers and of time.
const (
	// maxReplyBytes limits an answer about one endpoint, and an error.
	maxReplyBytes = 1 << 20
	// maxSurveyBytes limits a list. 2^18 endpoints of 2 KiB need half of it.
	maxSurveyBytes = 1 << 30
	// defaultTimeout is for a call if its context has no deadline.
	defaultTimeout = 60 * time.Second
)

// Client calls one mknetd. It is safe for concurrent use.
type Client struct {
	addr      string // as given to New
	socket    string // path, for Unix
	base      string // URL without path
	transport *http.Transport
	trace     string
	patience  time.Duration
}

// Option changes a new Client.
type Option func(*Client)

// WithTLS sets the client certificate and the trusted CAs. A tcp:// address needs it. New
// copies the configuration.
func WithTLS(conf *tls.Config) Option {
	return func(c *Client) { c.transport.TLSClientConfig = conf.Clone() }
}

// WithTrace sends a W3C trace context with every call.
func WithTrace(traceparent string) Option { return func(c *Client) { c.trace = traceparent } }

// WithPatience makes calls wait up to d for a restart of mknetd, and repeat a call without
// an answer. Then set CreateRequest.RequestID, too.
func WithPatience(d time.Duration) Option { return func(c *Client) { c.patience = d } }

// New makes a client for "unix:///path", "/path" or "tcp://host:port". It does not connect
// yet.
func New(addr string, opts ...Option) (*Client, error) {
	c := &Client{addr: addr}
	c.transport = &http.Transport{
		Proxy:                  nil, // ignore the proxy settings of the environment
		DisableCompression:     true,
		MaxIdleConns:           4,
		IdleConnTimeout:        30 * time.Second,
		MaxResponseHeaderBytes: 16 << 10,
	}
	for _, opt := range opts {
		opt(c)
	}
	scheme, rest, ok := strings.Cut(addr, "://")
	switch {
	case !ok:
		rest = addr
		fallthrough
	case scheme == "unix":
		if !filepath.IsAbs(rest) {
			return nil, fmt.Errorf("mknetd address %q: the socket must be an absolute path", addr)
		}
		c.socket, c.base = rest, "http://mknetd"
		// A new connection is cheap. Idle ones of a thousand shims would use up mknetd's limit.
		c.transport.IdleConnTimeout = 100 * time.Millisecond
		c.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dialUnix(ctx) }
	case scheme == "tcp":
		if _, _, err := net.SplitHostPort(rest); err != nil {
			return nil, fmt.Errorf("mknetd address %q: %w", addr, err)
		}
		conf := c.transport.TLSClientConfig
		if conf == nil || conf.RootCAs == nil || len(conf.Certificates) == 0 && conf.GetClientCertificate == nil {
			return nil, fmt.Errorf("mknetd address %q: TCP needs mutual TLS: a client certificate and the CA of mknetd's", addr)
		}
		c.base = "https://" + rest
		conf.MinVersion = tls.VersionTLS13
	default:
		return nil, fmt.Errorf("mknetd address %q: must be unix:///path or tcp://host:port", addr)
	}
	return c, nil
}

func (c *Client) Addr() string { return c.addr }

// Close ends idle connections. The client may be used again. It does nothing for the nil of a failed New.
func (c *Client) Close() {
	if c != nil {
		c.transport.CloseIdleConnections()
	}
}

func (c *Client) dialUnix(ctx context.Context) (*net.UnixConn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", c.socket)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}

// isTLS reports whether the TLS handshake failed. Then mknetd runs, but one side does not
// trust the other.
func isTLS(err error) bool {
	op, _ := errors.AsType[*net.OpError](err)
	isAlert := op != nil && op.Op == "remote error" // see tls.Conn.readRecord
	return isAlert || errors.As(err, new(tls.RecordHeaderError)) || errors.As(err, new(*tls.CertificateVerificationError))
}

// request is one call.
type request struct {
	route string // "POST /v1/endpoints"
	query url.Values
	body  any      // nil: none
	ns    *os.File // passed with the first byte; nil: none
	limit int64    // of the answer; 0: maxReplyBytes
}

// encode makes the HTTP request.
func (c *Client) encode(ctx context.Context, r request) (*http.Request, error) {
	method, path, _ := strings.Cut(r.route, " ")
	u := c.base + path
	if len(r.query) > 0 {
		u += "?" + r.query.Encode()
	}
	var body io.Reader
	if r.body != nil {
		doc, err := json.Marshal(r.body)
		if err != nil {
			return nil, fmt.Errorf("%s: write the request: %w", r.route, err)
		}
		if len(doc) > api.MaxBodyBytes {
			return nil, api.Errorf(api.InvalidArgument, "%s: the request has %d bytes, at most %d are allowed", r.route, len(doc), api.MaxBodyBytes)
		}
		body = bytes.NewReader(doc)
	}
	req, err := http.NewRequestWithContext(ctx, method, u, body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.route, err)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.trace != "" {
		req.Header.Set(api.TraceHeader, c.trace)
	}
	return req, nil
}

// Pauses between attempts while mknetd restarts.
const (
	firstPause = 10 * time.Millisecond
	maxPause   = 100 * time.Millisecond
)

// call runs one request and reads the answer into out, if there is one.
func (c *Client) call(ctx context.Context, r request, out any) error {
	ctx, cancel := bounded(ctx)
	defer cancel()
	return c.repeat(ctx, func() error { return c.try(ctx, r, out) })
}

// repeat repeats a call until mknetd answers or the patience is over.
func (c *Client) repeat(ctx context.Context, try func() error) error {
	var sent error     // the first error after which mknetd may have done the call
	var away time.Time // time of the first error
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		err := try()
		var lost *UnreachableError
		if !errors.As(err, &lost) {
			return err
		}
		if away.IsZero() {
			away = time.Now()
		}
		if sent == nil && (lost.Reason == Broken || lost.Reason == TimedOut) {
			sent = err
		}
		if lost.Reason != TimedOut && time.Since(away) < c.patience {
			if wakeup.Sleep(ctx, pause) {
				continue
			}
		}
		if sent != nil {
			return sent
		}
		return err
	}
}

func (c *Client) try(ctx context.Context, r request, out any) error {
	exchange := c.exchange
	if r.ns != nil {
		if c.socket == "" {
			return api.Errorf(api.Unsupported, "%s: a descriptor cannot be passed over TCP, name the namespace by its path", r.route)
		}
		// Connect first: mknetd identifies its caller while we encode the request.
		conn, hangUp, err := c.connect(ctx)
		if err != nil {
			return transportError(ctx, c.addr, r.route, err)
		}
		defer hangUp()
		exchange = (&passingConn{UnixConn: conn, file: r.ns}).exchange
	}
	req, err := c.encode(ctx, r)
	if err != nil {
		return err
	}
	if crash.Enabled {
		sent := &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { requestSent.At(req.Method) }}
		req = req.WithContext(httptrace.WithClientTrace(ctx, sent))
	}
	limit := max(r.limit, maxReplyBytes)
	resp, body, err := exchange(req, limit)
	if err != nil {
		return transportError(ctx, c.addr, r.route, err)
	}
	replyReceived.At(req.Method)
	if int64(len(body)) > limit {
		return c.bad(r, "has more than %d bytes", limit)
	}
	return c.decode(r, resp, body, out)
}

// exchange sends the request and reads the answer.
func (c *Client) exchange(req *http.Request, limit int64) (*http.Response, []byte, error) {
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := readBody(resp, limit)
	return resp, body, err
}

// readBody reads one byte more than the limit, so that the caller notices a longer answer.
func readBody(resp *http.Response, limit int64) ([]byte, error) {
	return io.ReadAll(io.LimitReader(resp.Body, limit+1))
}

// bounded adds the default timeout to a context without a deadline.
func bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

func (c *Client) bad(r request, format string, args ...any) error {
	return &ReplyError{Addr: c.addr, Call: r.route, Why: fmt.Sprintf(format, args...)}
}

// decode checks status and type of an answer, and reads it. A *[]byte takes an answer of any type.
func (c *Client) decode(r request, resp *http.Response, body []byte, out any) error {
	good := resp.StatusCode/100 == 2
	if good && out == nil {
		return nil
	}
	if text, ok := out.(*[]byte); good && ok {
		*text = body
		return nil
	}
	if media, _, err := mime.ParseMediaType(resp.Header.Get("Content-Type")); err != nil || media != "application/json" {
		return c.bad(r, "status %d with content type %q, want application/json", resp.StatusCode, resp.Header.Get("Content-Type"))
	}
	e := new(api.Error)
	if !good {
		out = e
	}
	if err := json.Unmarshal(body, out); err != nil {
		return c.bad(r, "status %d: %s", resp.StatusCode, err)
	}
	switch {
	case good:
		return nil
	case e.Code == "" || e.Message == "":
		return c.bad(r, "status %d without an error code", resp.StatusCode)
	case e.Reason == api.UnknownRoute, e.Reason == api.UnknownParameter, e.Reason == api.UnknownField:
		// This client sends only what its own release knows.
		e.Message += " (the running mknetd is older than this program: upgrade and restart mknetd)"
	}
	return e
}
