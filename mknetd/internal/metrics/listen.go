package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/net/netutil"
)

// ParseAddress reads the listener's address: an IP address and a port. It
// refuses names, because their addresses may change.
func ParseAddress(s string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(s)
	if err != nil {
		return a, fmt.Errorf("%q must be an IP address and a port, such as 127.0.0.1:9464", s)
	}
	return a, nil
}

// Listener serves /metrics, /healthz and /readyz.
type Listener struct {
	net.Addr
	server *http.Server
	ended  chan error
}

const (
	// maxConns limits the connections, because every user of the host can open them.
	maxConns = 32
	// closeWait is how long Close waits for running calls.
	closeWait = time.Second
)

// Listen serves on an address until Close.
func (s *Set) Listen(ctx context.Context, address string, log *slog.Logger) (*Listener, error) {
	if _, err := ParseAddress(address); err != nil {
		return nil, fmt.Errorf("metrics listener: %w", err)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("metrics listener: %w", err)
	}
	l := &Listener{Addr: listener.Addr(), ended: make(chan error, 1), server: &http.Server{
		Handler: s.mux(), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 5 * time.Second, WriteTimeout: 15 * time.Second,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}}
	go func() { l.ended <- l.server.Serve(netutil.LimitListener(listener, maxConns)) }() // Close waits for it
	return l, nil
}

// Close stops the listener.
func (l *Listener) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	err := l.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = l.server.Close()
	}
	if served := <-l.ended; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return err
}

func (s *Set) mux() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", s.Handler())
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		h := s.source.Health(r.Context())
		lines, status := []string{"ok"}, http.StatusOK
		if !h.Ready {
			lines, status = []string{"not ready"}, http.StatusServiceUnavailable
		}
		caller, _ := netip.ParseAddrPort(r.RemoteAddr)
		for _, c := range h.Causes {
			line := c.Code
			if caller.Addr().IsLoopback() { // a message may name the pods of a tenant
				line += ": " + c.Message
			}
			lines = append(lines, line)
		}
		answer(w, status, lines...)
	})
	return mux
}

func answer(w http.ResponseWriter, status int, lines ...string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	for _, l := range lines {
		_, _ = fmt.Fprintln(w, l) // an error means that the caller is gone
	}
}
