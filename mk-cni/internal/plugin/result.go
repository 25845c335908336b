package plugin

import (
	"bytes"
	"fmt"
	"net/netip"

	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"

	"mknet/internal/linux/ipnet"
	"mknet/spec/endpoint"
)

// noMACAddress stands in for the MAC address of a TUN. Podman refuses a result with an
// interface that has none.
const noMACAddress = "00:00:00:00:00:00"

// document prints a result in the form of a version.
func document(cniVersion string, r *types100.Result) ([]byte, error) {
	var doc bytes.Buffer
	converted, err := r.GetAsVersion(cniVersion)
	if err == nil {
		err = converted.PrintTo(&doc)
	}
	if err != nil {
		return nil, fmt.Errorf("result in the form of version %s: %w", cniVersion, err)
	}
	return append(doc.Bytes(), '\n'), nil
}

// result is the output of ADD, with the fields that the CNI version has. spec/cni.md describes it.
func result(cniVersion string, ep endpoint.Endpoint, sandbox string) *types100.Result {
	outside := &types100.Interface{Name: ep.HostLink, Mac: endpoint.MAC(ep.Generation.HostMAC()).String()}
	inside := &types100.Interface{Name: ep.IfName, Mac: noMACAddress, Sandbox: sandbox}
	interfaces, own := []*types100.Interface{inside, outside}, 0
	if ep.Mode.IsPod() {
		inside.Mac = ep.PodMAC().String()
		interfaces, own = []*types100.Interface{outside, inside}, 1
	}
	var ips []*types100.IPConfig
	var routes []*types.Route
	for _, ip := range ep.IPs() {
		ips = append(ips, &types100.IPConfig{
			Interface: types100.Int(own),
			Address:   *ipnet.From(ep.Prefix(ip.Family())),
			Gateway:   ip.Gateway.AsSlice(),
		})
		routes = append(routes, routesOf(ep, ip)...)
	}
	if ep.Mode.HasNIC() {
		// firecracker-go-sdk finds the guest's NIC by the container ID in its sandbox, and the
		// TAP by the same name. It refuses a NIC with two addresses, so that has no IPv6 here.
		// Other callers take the first address of a family, which reaches the guest.
		g := ep.GuestView()
		device := &types100.Interface{Name: ep.TAP.Name, Mac: g.GatewayMAC.String(), Sandbox: sandbox}
		if ep.Mode.Wiring() == endpoint.ByDevice {
			device.Name, device.Sandbox = ep.Device.Name, ""
		}
		inside.Mac, routes[0].GW = ep.PodMAC().String(), g.Gateway.AsSlice()
		interfaces = append(interfaces, device, &types100.Interface{Name: device.Name, Mac: g.MAC.String(), Sandbox: ep.ContainerID})
		ips = append(ips, &types100.IPConfig{
			Interface: types100.Int(len(interfaces) - 1),
			Address:   *ipnet.From(g.Address),
			Gateway:   g.Gateway.AsSlice(),
		})
	}
	if cniVersion == "1.1.0" {
		for _, i := range interfaces {
			i.Mtu = ep.MTUBytes
		}
	} else { // older versions have no fields for the MTU and other attributes
		for _, r := range routes {
			*r = types.Route{Dst: r.Dst, GW: r.GW}
		}
	}
	return &types100.Result{
		CNIVersion: types100.ImplementedSpecVersion,
		Interfaces: interfaces,
		IPs:        ips,
		Routes:     routes,
		DNS:        types.DNS{Nameservers: ep.DNS.Nameservers, Domain: ep.DNS.Domain, Search: ep.DNS.Search, Options: ep.DNS.Options},
	}
}

func routesOf(ep endpoint.Endpoint, ip endpoint.IP) []*types.Route {
	gateway := ip.Gateway.AsSlice()
	if !ep.Mode.IsPod() {
		return []*types.Route{{Dst: *ipnet.From(ip.Family().Anywhere()), GW: gateway}}
	}
	routes := []*types.Route{{Dst: *ipnet.From(netip.PrefixFrom(ip.Gateway, ip.Gateway.BitLen()))}}
	for _, dst := range ip.PodRoutes() {
		routes = append(routes, &types.Route{Dst: *ipnet.From(dst), GW: gateway, MTU: ep.MTUBytes})
	}
	for _, r := range ip.TunedRoutes {
		route := &types.Route{
			Dst:      *ipnet.From(r.Dst),
			GW:       gateway,
			Priority: int(r.Priority),
			MTU:      int(r.MTUBytes),
			AdvMSS:   int(r.MSSBytes),
		}
		if r.Table != 0 {
			route.Table = new(int(r.Table))
		}
		routes = append(routes, route)
	}
	return routes
}
