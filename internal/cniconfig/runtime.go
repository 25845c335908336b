package cniconfig

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/endpoint"
)

// Runtime is runtimeConfig: the runtime's values for the declared capabilities. The case
// of keys has no meaning, because containerd writes Go field names.
type Runtime struct {
	MAC          net.HardwareAddr // nil: any
	IPs          []netip.Addr
	DNS          endpoint.DNS
	PortMappings []PortMapping
	IPRanges     json.RawMessage // nil: none; for the IPAM plugin
	Bandwidth    *endpoint.Bandwidth
	Policy       endpoint.Policy
	List         endpoint.List // see api.RuntimePart
}

func readRuntime(p *parser, raw json.RawMessage) error {
	members, err := object(raw)
	if err != nil {
		return errors.New("must be an object")
	}
	seen := map[string]bool{}
	for _, m := range members {
		name := strings.ToLower(m.key)
		switch strings.Join(strings.Fields(string(m.raw)), "") {
		case "null":
			continue
		case `""`, "[]", "{}":
			if name != "policy" && name != "list" { // an empty value in a template must not open the endpoint
				continue // asks for nothing
			}
		}
		key := "runtimeConfig." + clip(m.key)
		if seen[name] {
			p.add(types.ErrInvalidNetworkConfig, key, m.raw, "is given twice")
			continue
		}
		seen[name] = true
		var err error
		switch name {
		case "mac":
			var s string
			if json.Unmarshal(m.raw, &s) != nil {
				err = errors.New(text)
				break
			}
			p.Runtime.MAC, err = parseMAC(s)
		case "ips":
			err = p.readIPs(m.raw)
		case "dns":
			err = p.readRuntimeDNS(m.raw)
		case "portmappings":
			err = p.readPortMappings(m.raw)
		case "ipranges":
			p.Runtime.IPRanges = m.raw
		case "policy":
			err = readPolicy(m.raw, &p.Runtime.Policy)
		case "list":
			err = json.Unmarshal(m.raw, &p.Runtime.List)
		case "bandwidth":
			var b endpoint.Bandwidth
			if json.Unmarshal(m.raw, &b) != nil {
				err = errors.New("must be an object of rates (bit/s) and bursts (bit), whole numbers that are not negative")
			} else if b != (endpoint.Bandwidth{}) {
				p.Runtime.Bandwidth = &b
			}
		default:
			hint := didYouMean(m.key, []string{"mac", "ips", "dns", "ipRanges", "policy", "list", "portMappings", "bandwidth"})
			p.add(types.ErrUnsupportedField, key, m.raw, "mk-cni does not have this capability%s", cmp.Or(hint, `; remove it from its "capabilities"`))
		}
		if err != nil {
			p.add(types.ErrInvalidNetworkConfig, key, m.raw, "%v", err)
		}
	}
	return nil
}

func (p *parser) readIPs(raw json.RawMessage) error {
	var list []string
	if err := json.Unmarshal(raw, &list); err != nil {
		return errors.New("must be a list of addresses")
	}
	for _, s := range list {
		ip, err := parseIP(s)
		if err != nil {
			return err
		}
		p.Runtime.IPs = append(p.Runtime.IPs, ip)
	}
	return nil
}

func (p *parser) readRuntimeDNS(raw json.RawMessage) error {
	// CNI's conventions say servers and searches, its results nameservers and search.
	var d struct {
		Servers, Nameservers, Searches, Search, Options []string
		Domain                                          string
	}
	if err := json.Unmarshal(raw, &d); err != nil {
		return errors.New("must be an object with servers, searches and options")
	}
	dns := endpoint.DNS{Nameservers: append(d.Servers, d.Nameservers...), Domain: d.Domain, Search: append(d.Searches, d.Search...), Options: d.Options}
	if err := dns.Validate(); err != nil {
		return err
	}
	p.Runtime.DNS = dns
	return nil
}

// parseMAC reads a MAC address. All zeros mean none: our results show that for a device
// without one, and podman gives it back on a reload.
func parseMAC(s string) (net.HardwareAddr, error) {
	mac, err := net.ParseMAC(s)
	if err != nil || len(mac) != 6 {
		return nil, errors.New("must be a MAC address of 6 bytes")
	}
	if bytes.Equal(mac, make([]byte, 6)) {
		return nil, nil
	}
	return mac, nil
}

// checkMAC refuses an address that the endpoint cannot have.
func (p *parser) checkMAC(key string, code uint, mode endpoint.Mode, mac net.HardwareAddr) {
	switch {
	case mode.Wiring() == endpoint.ByTUN:
		p.add(types.ErrUnsupportedField, key, mac.String(), "a multikernel endpoint is a TUN, which has no MAC address")
	case mac[0]&1 != 0:
		p.add(code, key, mac.String(), "is a group address; an interface needs an address of one device")
	}
}

// parseIP reads an address. It ignores a prefix length, because the pool decides it.
func parseIP(s string) (netip.Addr, error) {
	ip, err := netip.ParseAddr(s)
	if prefix, _ := netip.ParsePrefix(s); prefix.IsValid() {
		ip, err = prefix.Addr(), nil
	}
	switch {
	case err != nil:
		return netip.Addr{}, fmt.Errorf("%q is no IP address", s[:min(len(s), 64)])
	case ip.Is6():
		return ip, endpoint.ValidateAddress6(ip)
	}
	return ip, nil
}

// member is one member of a JSON object.
type member struct {
	key string
	raw json.RawMessage
}

// object splits a JSON object into its members, repeated keys included: encoding/json
// would silently take the last one.
func object(data []byte) ([]member, error) {
	if err := CheckSyntax(data); err != nil {
		return nil, fmt.Errorf("the network configuration is not JSON: %w", err)
	}
	dec := json.NewDecoder(bytes.NewReader(data)) // it cannot fail now
	if start, _ := dec.Token(); start != json.Delim('{') {
		return nil, errors.New("the network configuration is not a JSON object")
	}
	var members []member
	for dec.More() {
		key, _ := dec.Token()
		m := member{key: key.(string)}
		_ = dec.Decode(&m.raw)
		members = append(members, m)
	}
	return members, nil
}

// CheckSyntax returns an error with its line if a text is not JSON.
func CheckSyntax(text []byte) error {
	err := json.Unmarshal(text, new(json.RawMessage))
	if fault, ok := errors.AsType[*json.SyntaxError](err); ok {
		before := text[:max(min(int(fault.Offset), len(text))-1, 0)]
		return fmt.Errorf("line %d: %w", 1+bytes.Count(before, []byte("\n")), err)
	}
	return err
}
