package carrier

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"mknet/shim/internal/binding"
	"mknet/shim/transport"
	"mknet/shim/tun"
	"mknet/spec/endpoint"
)

// Each dial can leak a socket on the multikernel transport. Others keep their short pauses.
func TestDialsWhileTheAgentIsAway(t *testing.T) {
	for url, want := range map[string][2]int{"vsock://1?transport=multikernel": {360, 600}, "vsock://3:1023": {9000, 18100}} {
		synctest.Test(t, func(t *testing.T) {
			agent, err := transport.Parse(url)
			if err != nil {
				t.Fatal(err)
			}
			ep := record(endpoint.NewGeneration())
			ep.Binding = &endpoint.Binding{Sandbox: testSandbox}
			dials := 0
			c := New(Config{
				Daemon: &daemon{ep: ep}, Agent: agent, Tokens: &Tokens{}, Log: slog.New(slog.DiscardHandler),
				Dial: func(context.Context, transport.Address) (net.Conn, error) {
					dials++
					return nil, &transport.DialError{Kind: transport.Refused}
				},
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			b := &binding.Binding{Endpoint: ep, Queues: []*tun.Queue{{}}}
			if err := c.carry(ctx, &b); err != nil || dials < want[0] || dials > want[1] {
				t.Errorf("%s: %d dials in an hour (%v), want %d to %d", url, dials, err, want[0], want[1])
			}
		})
	}
}
