package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// patience is for one step of a test. It is longer than a handshake may take.
const patience = 20 * time.Second

// pipes is a listener for net.Pipe connections, because these work in a synctest bubble.
type pipes struct {
	peer  net.Addr // of the next connections; nil: that of the pipe
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), done: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

// from is a connection with another peer address.
type from struct {
	net.Conn
	peer net.Addr
}

func (f from) RemoteAddr() net.Addr { return f.peer }

func (p *pipes) Dial(ctx context.Context) (net.Conn, error) {
	ours, theirs := net.Pipe()
	if p.peer != nil {
		theirs = from{theirs, p.peer}
	}
	select {
	case p.conns <- theirs:
		return ours, nil
	case <-p.done:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// recorder is a Handler that records its calls.
type recorder struct {
	mu      sync.Mutex
	configs []pump.LinkConfig
	events  []string
	running chan *Session // sessions that began
	ended   chan error    // causes of ended sessions
	refuse  error
}

func newRecorder() *recorder {
	const sessions = 1024 // a test begins one for each byte of the ack, and reads neither channel
	return &recorder{running: make(chan *Session, sessions), ended: make(chan error, sessions)}
}

func (r *recorder) Configure(_ context.Context, cfg pump.LinkConfig) (pump.Ack, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.configs = append(r.configs, cfg)
	r.events = append(r.events, "configure "+cfg.Link)
	if r.refuse != nil {
		return pump.Ack{}, r.refuse
	}
	return pump.Ack{VnetHdr: true, Offloads: 0x0f, Lanes: 1, Windows: cfg.Windows[:1]}, nil
}

func (r *recorder) Run(ctx context.Context, s *Session) error {
	r.running <- s
	// The session ends when the peer closes, as with the real pump.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(ctx, func() { _ = s.Conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err := io.Copy(s.Conn, s.Conn); ctx.Err() == nil {
		cancel(errors.Join(io.EOF, err))
	}
	<-ctx.Done()
	r.mu.Lock()
	r.events = append(r.events, "end "+s.Config.Link)
	r.mu.Unlock()
	r.ended <- context.Cause(ctx)
	return context.Cause(ctx)
}

func (r *recorder) seen() (configs int, events []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.configs), append([]string(nil), r.events...)
}

func testIdentity(t testing.TB) Identity {
	g, err := endpoint.ParseGeneration("0123456789abcdef0123456789abcdef")
	if err != nil {
		t.Fatal(err)
	}
	return Identity{Sandbox: endpoint.Sandbox{ID: "sandbox-1", Generation: "7"}, Endpoint: g}
}

// testOffer has two windows, as the offer of an older shim.
func testOffer() pump.LinkConfig {
	return pump.LinkConfig{
		Link: "mkn0", Address: netip.MustParsePrefix("172.30.0.2/30"), Gateway: netip.MustParseAddr("172.30.0.1"),
		MTUBytes: 1400, VnetHdr: true, Offloads: 0x6f, Lanes: 1, Windows: []pump.Window{{Bytes: 1 << 20, Messages: 4096}},
		Keepalive: pump.Milliseconds(5 * time.Second),
	}
}

var testToken = pump.Token{0: 1, 31: 2}

// agent is a server under test.
type agent struct {
	srv *Server
	*recorder
	ctx    context.Context
	cancel context.CancelFunc
	served chan error
	log    bytes.Buffer // read it only while the server waits
}

// startAgent serves l until the test ends or stop is called.
func startAgent(t testing.TB, l net.Listener, edit func(*Server, *recorder)) *agent {
	t.Helper()
	r := newRecorder()
	creds := Credentials{Identity: testIdentity(t), Token: testToken}
	a := &agent{recorder: r, served: make(chan error, 1), srv: &Server{
		Credentials: func() (Credentials, error) { return creds, nil },
		Handler:     r,
	}}
	a.srv.Log = slog.New(slog.NewTextHandler(&a.log, nil))
	if edit != nil {
		edit(a.srv, r)
	}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	t.Cleanup(a.cancel)
	go func() { a.served <- a.srv.Serve(a.ctx, l) }()
	return a
}

// stop ends the server and waits for it.
func (a *agent) stop(t testing.TB) {
	t.Helper()
	a.cancel()
	select {
	case err := <-a.served:
		if err != nil {
			t.Errorf("Serve: %v", err)
		}
	case <-time.After(patience):
		t.Fatal("Serve does not return after its context ended")
	}
}

func unixListener(t testing.TB) (net.Listener, func(context.Context) (net.Conn, error)) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	return l, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}
}

func testClient(t testing.TB, dial func(context.Context) (net.Conn, error)) *Client {
	return &Client{Dial: dial, Identity: testIdentity(t), Token: testToken}
}

func wait[T any](t testing.TB, event string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(patience):
		t.Fatalf("no %s within %s", event, patience)
		panic("unreachable")
	}
}

// pipeAgent starts an agent in a bubble, and returns a client for it.
func pipeAgent(t *testing.T, edit func(*Server, *recorder)) (*agent, *Client) {
	p := newPipes()
	return startAgent(t, p, edit), testClient(t, p.Dial)
}

func runBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// isOpen reports whether both ends of a pipe stay open. Call it in a bubble.
func isOpen(pipe net.Conn) bool {
	synctest.Wait()
	return pipe.SetDeadline(time.Time{}) == nil
}

// echo sends a byte, and waits for its return.
func echo(conn net.Conn) error {
	if err := write(conn, []byte{1}); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	is(t, err, nil)
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func says(t *testing.T, message any, want string) {
	t.Helper()
	if got := fmt.Sprint(message); !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}
