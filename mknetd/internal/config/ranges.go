package config

import (
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// Ranges returns all pools. The default childPool skips the ranges that the host uses.
func (c Config) Ranges() []links.Range {
	all := links.Ranges(c.Pools(), c.PodPools)
	isDefault := !c.childPoolGiven && !c.Kubernetes.Enabled()
	for i := range all {
		all[i].SkipsSlots = isDefault && all[i].Prefix == c.ChildPool && c.ChildPool == endpoint.DefaultPools.Child
	}
	return all
}

// isGiven reports whether the file or a flag sets a key of the top level.
func isGiven(key string, file any, flags map[string]string) bool {
	keys, _ := file.(map[string]any)
	return keys[key] != nil || flags[key] != ""
}
