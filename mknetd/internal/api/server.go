// Package api serves mknetd's HTTP API on a Unix socket and, if configured, over TCP
// with mutual TLS. It checks access, limits and requests, and formats replies; the
// [Parts] do the work.
//
// It implements spec/api.md and spec/api/openapi.yaml. The Unix socket also serves the line
// protocol of package lineapi.
package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/linux/privdir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// maxHeaderBytes limits a request's header. Our clients send a few hundred bytes.
const maxHeaderBytes = 16 << 10

type Config struct {
	Parts  Parts
	Log    *slog.Logger
	Socket string // absolute path of the Unix socket
	// SocketGID is a group with access to the API, beside root; below 0: none.
	SocketGID int
	TCP       *TCP // nil: no TCP
	Limits    Limits
	// Observe, if set, is called after each call with its route ("GET /v1/endpoints",
	// or "other"), error code (or empty) and duration.
	Observe func(route, code string, took time.Duration)
	// Metrics replies to GET /metrics; nil: no metrics.
	Metrics http.Handler
}

// TCP configures the listener for CNI requests and reads from other hosts.
type TCP struct {
	Address string // host:port
	// TLS needs a certificate and the CAs of clients. New sets the rest.
	TLS *tls.Config
}

// Server serves one daemon. Call New, Listen and Serve.
type Server struct {
	cfg      Config
	log      *slog.Logger
	limits   Limits
	mux      *http.ServeMux
	limiters map[kind]*limiter

	unix *privdir.Socket
	tcp  net.Listener

	ofRoot, ofOthers atomic.Int32 // open connections
	calls            atomic.Int32 // running calls
	closing          sync.Once
	stopping         <-chan struct{} // closed when Serve is to end
}

// New checks the configuration and opens nothing.
func New(cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, log: cfg.Log, limits: cmp.Or(cfg.Limits, DefaultLimits), mux: http.NewServeMux()}
	s.limiters = s.limits.limiters()
	for _, r := range routes {
		for _, pattern := range r.patterns() {
			s.mux.Handle(pattern, bound{s, &r})
		}
	}
	if t := cfg.TCP; t != nil {
		if t.TLS == nil || t.TLS.ClientCAs == nil || len(t.TLS.Certificates) == 0 && t.TLS.GetCertificate == nil {
			return nil, errors.New("tcp listener: needs a certificate and the CAs of its callers: it serves mutual TLS only")
		}
		t.TLS = t.TLS.Clone()
		t.TLS.ClientAuth = tls.RequireAndVerifyClientCert
		t.TLS.MinVersion = tls.VersionTLS13
		t.TLS.NextProtos = []string{"http/1.1"}
	}
	return s, nil
}

// Listen opens the sockets. Callers can connect now, but get answers only after Serve.
func (s *Server) Listen(ctx context.Context) error {
	var err error
	s.unix, err = privdir.NewSocket(func() (*net.UnixListener, error) {
		return listenUnix(ctx, s.cfg.Socket, s.cfg.SocketGID)
	})
	if err != nil {
		return err
	}
	if t := s.cfg.TCP; t != nil {
		tcp, err := new(net.ListenConfig).Listen(ctx, "tcp", t.Address)
		if err != nil {
			return errors.Join(fmt.Errorf("tcp listener %s: %w", t.Address, err), s.Close())
		}
		s.tcp = tcp
	}
	return nil
}

// RestoreSocket listens again if the socket's file is gone, and then returns its path.
func (s *Server) RestoreSocket() ([]string, error) { return s.unix.Restore() }

// Close stops listening and removes our socket file. Serve does that when it ends.
// A second call does nothing.
func (s *Server) Close() error {
	var err error
	s.closing.Do(func() {
		if s.unix != nil {
			err = ignoreClosed(s.unix.Close())
		}
		if s.tcp != nil {
			err = errors.Join(err, ignoreClosed(s.tcp.Close()))
		}
	})
	return err
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Serve answers callers until ctx ends. Then it stops listening, gives running calls
// the time Limits.Drain, and cancels the rest. It returns after the last call, with nil
// if only ctx ended it.
func (s *Server) Serve(ctx context.Context) error {
	base, breakOff := context.WithCancelCause(context.WithoutCancel(ctx))
	defer breakOff(nil)
	srv := &http.Server{
		Handler:           s,
		ReadHeaderTimeout: s.limits.Header,
		IdleTimeout:       s.limits.Idle,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return base },
		ConnContext:       s.connContext,
		ConnState:         s.count,
		Protocols:         new(http.Protocols),
	}
	srv.Protocols.SetHTTP1(true)

	s.stopping = ctx.Done()
	ended := make(chan error, 2)
	var serving sync.WaitGroup
	serving.Go(func() { ended <- srv.Serve(&unixListener{s.unix, s}) })
	if s.tcp != nil {
		serving.Go(func() { ended <- srv.Serve(tls.NewListener(s.tcp, s.cfg.TCP.TLS)) })
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-ended: // a listener failed
	}
	err = errors.Join(err, s.Close())
	serving.Wait()
	atWork, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.limits.Drain)
	defer cancel()
	if srv.Shutdown(atWork) != nil {
		s.log.Warn("cancelling calls that are still running", "after", s.limits.Drain.String())
		// Close connections before cancelling: a caller without an answer asks the next
		// mknetd.
		_ = srv.Close()
		breakOff(errors.New("mknetd is ending"))
	}
	for s.calls.Load() > 0 { // the engine undoes them, with its own timeouts
		time.Sleep(5 * time.Millisecond)
	}
	return err
}

// unixListener identifies the callers.
type unixListener struct {
	*privdir.Socket
	s *Server
}

func (l *unixListener) Close() error { return l.s.Close() }

func (l *unixListener) Accept() (net.Conn, error) {
	c, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}
	conn := &passConn{UnixConn: c}
	caller, ok, err := identify(c, l.s.cfg.SocketGID)
	conn.peer = caller
	switch {
	case err != nil:
		conn.refused = fmt.Errorf("identify the caller: %w", err)
	case !ok:
		l.s.log.Warn("caller refused", "peerPid", caller.PID, "peerUid", caller.UID, "peerComm", caller.Comm)
		conn.refused = statusError{http.StatusForbidden, api.Errorf(api.FailedPrecondition, "uid %d may not call mknetd: only root and the configured socketGroup may", caller.UID)}
	}
	return conn, nil
}

// toldWhy is how many connections above the limit get an error message. Further ones
// are closed at once.
const toldWhy = 64

// count limits the open connections. Root has its own limit, so that other users cannot
// block it.
func (s *Server) count(c net.Conn, state http.ConnState) {
	unix, _ := c.(*passConn)
	n := &s.ofOthers
	if unix != nil && unix.peer.UID == 0 {
		n = &s.ofRoot
	}
	switch state {
	case http.StateNew:
		switch open := int(n.Add(1)); {
		case open > s.limits.Conns+toldWhy, open > s.limits.Conns && unix == nil:
			_ = c.Close()
		case open > s.limits.Conns:
			unix.refused = api.Retryablef(api.ResourceExhausted, "%d connections are open: try again later", s.limits.Conns)
		}
	case http.StateClosed, http.StateHijacked:
		n.Add(-1)
	}
}

type connKey struct{}

// connContext prepares a new connection for both protocols.
func (s *Server) connContext(ctx context.Context, c net.Conn) context.Context {
	if conn, ok := c.(*passConn); ok {
		conn.serveLine = func(begin []byte) { s.serveLine(ctx, conn, begin) }
	}
	return context.WithValue(ctx, connKey{}, c)
}

// callerOf returns the request's connection (nil over TCP) and the calling process.
func callerOf(r *http.Request) (*passConn, endpoint.Process) {
	if c, ok := r.Context().Value(connKey{}).(*passConn); ok {
		return c, c.peer
	}
	printable := func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '?'
		}
		return r
	}
	name := r.TLS.PeerCertificates[0].Subject.CommonName // New requires a client certificate
	return nil, endpoint.Process{Comm: fmt.Sprintf("tls:%.64s", strings.Map(printable, name))}
}
