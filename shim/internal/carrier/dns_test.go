package carrier

import (
	"context"
	"errors"
	"testing"

	"mknet/spec/pump"
)

// readOnlyChild answers as an agent of a release does if it cannot write resolv.conf.
type readOnlyChild struct{ *child }

func (c readOnlyChild) Configure(ctx context.Context, cfg pump.LinkConfig) (pump.Ack, error) {
	if !cfg.DNS.IsZero() {
		return pump.Ack{}, errors.New("resolver: open /etc/resolv.conf: read-only file system")
	}
	return c.child.Configure(ctx, cfg)
}

func TestOldAgentWithReadOnlyEtcGetsANetwork(t *testing.T) {
	d, c := newDaemon(t), newChild(t)
	d.ep.DNS.Nameservers = []string{"192.0.2.53"}
	c.server.Handler = readOnlyChild{c}
	c.serve()
	s := start(t, d, c, nil)
	c.ping(t)
	s.stop(t)
}
