package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// create sends an ADD with a descriptor to a server that handles one connection. The request
// is larger than a socket's buffer.
func create(ctx context.Context, t *testing.T, handle func(net.Conn)) error {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			handle(conn)
		}
	}()
	c, err := New(socket)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.CreateEndpoint(ctx, api.CreateRequest{DNS: endpoint.DNS{Domain: strings.Repeat("x", api.MaxBodyBytes-1024)}}, os.Stdin)
	return err
}

func TestRefusalOfAnUnreadRequestArrives(t *testing.T) {
	err := create(t.Context(), t, func(conn net.Conn) {
		body := fmt.Sprintf(`{"code":%q,"message":"too many"}`, api.ResourceExhausted)
		fmt.Fprintf(conn, "HTTP/1.1 429 Busy\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	})
	if api.CodeOf(err) != api.ResourceExhausted {
		t.Errorf("got %v, want the refusal", err)
	}
}

func TestCallWithADescriptorEnds(t *testing.T) {
	reason := func(err error) Reason {
		if e, ok := errors.AsType[*UnreachableError](err); ok {
			return e.Reason
		}
		return ""
	}
	if err := create(t.Context(), t, func(net.Conn) {}); reason(err) != Broken {
		t.Errorf("the server hangs up: %v", err)
	}

	soon, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	if err := create(soon, t, func(net.Conn) { <-t.Context().Done() }); reason(err) != TimedOut || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the server reads nothing: %v", err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	if err := create(ctx, t, func(conn net.Conn) { cancel(); _, _ = io.Copy(io.Discard, conn); <-t.Context().Done() }); reason(err) != "" || !errors.Is(err, context.Canceled) {
		t.Errorf("the caller gives up: %v", err)
	}
}
