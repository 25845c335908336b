package trace

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/names/targets"
	"mknet/spec/api"
)

// tryProxy returns the way through the company's proxy if the policy allows the site. Else it returns the failed direct
// way, and adds what a client of the proxy gets. Without a name, the site is the job's address.
func (t *Tracer) tryProxy(
	ctx context.Context, j job, name string, direct api.TraceReply, directErr error,
) (api.TraceReply, error) {
	proxy, isChecked, err := t.View.Datapath().ProxyFor(j.sender.Address, j.From)
	if err != nil || !proxy.IsValid() || proxy == netip.AddrPortFrom(j.To, j.Port) {
		return direct, cmp.Or(directErr, err)
	}
	site := net.JoinHostPort(cmp.Or(name, j.To.String()), fmt.Sprint(j.Port))
	if isChecked {
		if allowed, err := t.allowsTarget(j, name); !allowed {
			direct.Because += fmt.Sprintf(". A client that asks the proxy for %s is refused", site)
			if err != nil {
				direct.Because += ", because mknet cannot check it: " + err.Error()
			}
			return direct, directErr
		}
	}
	if name == "" && !j.To.IsGlobalUnicast() { // for the proxy, a link-local address is another machine
		return direct, directErr
	}
	cause := cmp.Or(direct.Because, fmt.Sprint(directErr))
	j.To = proxy.Addr()
	j.Port = proxy.Port()
	reply, err := t.runWhole(ctx, j, nil)
	if !isChecked && reply.Verdict == api.Dropped { // the endpoint may never have used the proxy
		return direct, directErr
	}
	reply.Because += fmt.Sprintf(". Only a client of the proxy %s can get there, because the direct way fails: %s",
		proxy, cause)
	reply.Stations = slices.Insert(reply.Stations, 0, hop{
		Outcome: api.Passes,
		Object:  "proxy " + proxy.String(),
		Why:     fmt.Sprintf("the policy allows %s to a client that uses the proxy. A trace asks the proxy for no site", site),
		Inspect: "mknetd flows " + j.sender.Generation.Short(),
	})
	return reply, err
}

// allowsTarget evaluates a CONNECT as the HTTP relay does.
func (t *Tracer) allowsTarget(j job, name string) (bool, error) {
	dp := t.View.Datapath()
	finder := targets.Finder{LookUp: t.View.LookUpSite, Rules: func(name string) (listed.Reply, error) {
		rules, _, err := dp.Listed(j.sender.Address, name)
		return rules, err
	}}
	target, err := finder.Find(listed.Request{
		Client: netip.AddrPortFrom(j.From, 0),
		Server: j.To,
		Name:   name,
		Port:   j.Port,
		Quiet:  true,
	})
	if err != nil {
		return false, err
	}
	return dp.AllowsTarget(target.Request)
}
