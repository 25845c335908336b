package plugin

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"strings"

	types100 "github.com/containernetworking/cni/pkg/types/100"
)

// document writes a result in the form of a version.
func document(cniVersion string, r *types100.Result) ([]byte, error) {
	var doc []byte
	form, err := inVersion(cniVersion, r)
	if err == nil {
		doc, err = json.MarshalIndent(form, "", "    ")
	}
	if err != nil {
		return nil, fmt.Errorf("result in the form of version %s: %w", cniVersion, err)
	}
	return append(doc, '\n'), nil
}

// inVersion converts a result. For versions 1.x the library makes the same objects, but it writes
// the result and reads it again for that, which takes 2 % of an ADD.
func inVersion(cniVersion string, r *types100.Result) (any, error) {
	if !strings.HasPrefix(cniVersion, "1.") {
		return r.GetAsVersion(cniVersion)
	}
	var interfaces, ips, routes []object
	for _, i := range r.Interfaces {
		interfaces = append(interfaces, object{"name": i.Name, "mac": i.Mac, "mtu": i.Mtu, "sandbox": i.Sandbox}.lean())
	}
	for _, ip := range r.IPs {
		ips = append(ips, object{"interface": ip.Interface, "address": ip.Address.String(), "gateway": ip.Gateway}.lean())
	}
	for _, to := range r.Routes {
		routes = append(routes, object{"dst": to.Dst.String(), "gw": to.GW, "mtu": to.MTU, "advmss": to.AdvMSS, "priority": to.Priority, "table": to.Table}.lean())
	}
	dns := object{"nameservers": r.DNS.Nameservers, "domain": r.DNS.Domain, "search": r.DNS.Search, "options": r.DNS.Options}.lean()
	return object{"cniVersion": cniVersion, "interfaces": interfaces, "ips": ips, "routes": routes, "dns": dns}.lean(), nil
}

type object map[string]any

// lean removes the empty members, as the option omitempty does.
func (o object) lean() object {
	maps.DeleteFunc(o, func(_ string, member any) bool {
		v := reflect.ValueOf(member)
		return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
	})
	return o
}
