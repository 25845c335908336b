package trace

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/api"
)

// tryProxy returns the way through the company's proxy if the policy leaves that open, and else the failed direct way.
func (t *Tracer) tryProxy(
	ctx context.Context, j job, name string, direct api.TraceReply, directErr error,
) (api.TraceReply, error) {
	way, err := t.View.Datapath().ProxyFor(j.sender.Address, j.From, name, j.Port)
	if err != nil || !way.Proxy.IsValid() {
		return direct, cmp.Or(directErr, err)
	}
	if way.IsChecked && !way.IsAllowed {
		direct.Because += fmt.Sprintf(". mknet also refuses %s:%d to a client that uses the proxy", name, j.Port)
		return direct, directErr
	}
	proxied, err := t.traceToProxy(ctx, j, name, way)
	if !way.IsChecked && proxied.Verdict == api.Dropped { // no way leads to the proxy either
		return direct, directErr
	}
	return proxied, err
}

// traceToProxy follows the way of a site that the sender may reach through the company's proxy.
func (t *Tracer) traceToProxy(ctx context.Context, j job, name string, way datapath.ProxyWay) (api.TraceReply, error) {
	allowed := api.TraceStation{
		Outcome: api.Passes, Object: "proxy " + way.Proxy.String(), Inspect: "mknetd flows " + j.sender.Generation.Short(),
		Why: fmt.Sprintf("no direct way works, but the policy allows %s:%d to a client that uses the proxy", name, j.Port),
	}
	if !way.IsChecked {
		allowed.Why = "no direct way works, but mknet checks no request of this endpoint to the proxy, " +
			"so a client that uses it reaches every site"
	}
	j.To = way.Proxy.Addr()
	j.Port = way.Proxy.Port()
	reply, err := t.runWhole(ctx, j, nil)
	reply.Stations = slices.Insert(reply.Stations, 0, allowed)
	return reply, err
}
