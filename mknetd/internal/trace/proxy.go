package trace

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/api"
)

// tryProxy returns the way through the company's proxy if the policy allows the site. Else it returns the failed direct
// way, and adds what a client of the proxy gets.
func (t *Tracer) tryProxy(
	ctx context.Context, j job, name string, direct api.TraceReply, directErr error,
) (api.TraceReply, error) {
	way, err := t.View.Datapath().ProxyFor(j.sender.Address, j.From, name, j.Port)
	if err != nil || !way.Proxy.IsValid() {
		return direct, cmp.Or(directErr, err)
	}
	if way.IsAllowed {
		proxied, err := t.traceToProxy(ctx, j, name, way.Proxy, cmp.Or(direct.Because, fmt.Sprint(directErr)))
		// Without checks, one drop proves nothing: another proxy may be open, or a lookup may open this one.
		if way.IsChecked || proxied.Verdict != api.Dropped {
			return proxied, err
		}
	}
	if way.IsChecked {
		direct.Because += fmt.Sprintf(". A client that asks the proxy for %s:%d is refused", name, j.Port)
	} else {
		direct.Because += ". But if the endpoint may reach the proxy, it reaches every site through that"
	}
	return direct, directErr
}

// traceToProxy follows the way of a site that the sender may reach through the company's proxy. cause says why the
// direct way has failed.
func (t *Tracer) traceToProxy(
	ctx context.Context, j job, name string, proxy netip.AddrPort, cause string,
) (api.TraceReply, error) {
	allowed := api.TraceStation{
		Outcome: api.Passes, Object: "proxy " + proxy.String(), Inspect: "mknetd flows " + j.sender.Generation.Short(),
		Why: fmt.Sprintf("the policy allows %s:%d to a client that uses the proxy. The direct way fails: %s",
			name, j.Port, cause),
	}
	j.To = proxy.Addr()
	j.Port = proxy.Port()
	reply, err := t.runWhole(ctx, j, nil)
	reply.Stations = slices.Insert(reply.Stations, 0, allowed)
	return reply, err
}
