// Package linkconfig turns an endpoint into the settings of its child's link. A shim sends them in its handshake.
// A child without a shim gets them on its kernel command line.
package linkconfig

import (
	"encoding/base64"
	"encoding/json"
	"net/netip"

	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// Of returns the addresses, MTU and DNS settings for the child's link with this name.
func Of(ep endpoint.Endpoint, link string) pump.LinkConfig {
	cfg := pump.LinkConfig{
		Link:     link,
		Address:  netip.PrefixFrom(ep.Address, ep.Subnet.Bits()),
		Gateway:  ep.Gateway,
		MTUBytes: ep.MTUBytes,
		DNS:      ep.DNS,
	}
	if ep.DualStack() {
		cfg.Address6 = netip.PrefixFrom(ep.IPv6.Address, ep.IPv6.Address.BitLen())
		cfg.Gateway6 = endpoint.ChildGateway6
	}
	return cfg
}

// Encode returns the settings as one word, which the kernel and each launcher leave as it is.
func Encode(cfg pump.LinkConfig) string {
	text, _ := json.Marshal(cfg) // it has only numbers, addresses and strings
	return base64.RawURLEncoding.EncodeToString(text)
}

// Decode reads the word of Encode.
func Decode(word string) (cfg pump.LinkConfig, _ error) {
	text, err := base64.RawURLEncoding.DecodeString(word)
	if err != nil {
		return cfg, err
	}
	err = json.Unmarshal(text, &cfg)
	return cfg, err
}
