package config

import (
	"slices"

	"mknet/spec/endpoint"
)

// DualStack returns true if a key gives endpoints IPv6 addresses. IPAM plugins need no key.
func (c Config) DualStack() bool {
	return c.ChildPool6.IsValid() || slices.ContainsFunc(c.PodPools, func(p endpoint.Pool) bool { return p.Prefix6.IsValid() })
}

func (c *Config) checkIPv6(f *faults) {
	if err := endpoint.ValidatePrefix6(c.ChildPool6, c.ChildPool); err != nil && c.ChildPool6.IsValid() {
		f.add("childPool6", "%s", err)
	}
	if c.DualStack() && c.MTU != 0 && c.MTU < endpoint.MinMTU6 {
		f.add("mtu", "%d is too small for IPv6, which needs %d: raise it, or remove childPool6 and prefix6", c.MTU, endpoint.MinMTU6)
	}
}
