// Package wanted says which state a container must have. For is its main function; Place decides where a learned
// entry goes. No function here reads the store or changes the kernel. The JSON of its types is a stored format.
package wanted

import (
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
)

// Facts are all that the state of one container depends on.
type Facts struct {
	Members   []*Member // with the present options of their networks
	Override  Override
	Routers   map[endpoint.Family]*Member // they have the default routes now
	Publisher *Member                     // the ports lead to it now
}

// State is what a container must have.
type State struct {
	Rights    []Rights // in the order of the members
	Routers   map[endpoint.Family]*Member
	Publisher *Member  // may be nil
	Refusal   error    // why the ports cannot be published
	HostPorts []uint16 // of localhost:PORT
}

// For returns the wanted state of a container.
func For(now Facts) (State, error) {
	var want State
	var toHost allowlist.Set
	for _, m := range now.Members {
		r, err := now.Override.RightsOf(m, now.Members)
		if err != nil {
			return want, err
		}
		want.Rights = append(want.Rights, r)
		toHost = toHost.Plus(allowlist.Set{HostPorts: r.List.Ports().Localhost})
	}
	want.HostPorts = toHost.HostPorts

	want.Publisher = bestPublisher(now.Members, now.Routers[endpoint.IPv4], now.Publisher)
	if want.Publisher != nil && want.Publisher != now.Publisher {
		want.Refusal = want.Publisher.checkPorts()
	}
	if want.Refusal != nil {
		want.Publisher = nil
	}

	// This order keeps the ports and both families on one link, also after a DEL has passed each route to the
	// oldest link of its family.
	ipv4 := bestRouter(append([]*Member{want.Publisher, now.Routers[endpoint.IPv4]}, now.Members...), endpoint.IPv4)
	ipv6 := bestRouter(append([]*Member{want.Publisher, ipv4, now.Routers[endpoint.IPv6]}, now.Members...), endpoint.IPv6)
	want.Routers = map[endpoint.Family]*Member{endpoint.IPv4: ipv4, endpoint.IPv6: ipv6}
	return want, nil
}
