// Package cnilist reads the runtimes' network lists, because CNI does not tell a plugin
// which plugins follow it.
package cnilist

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
)

// Dirs are the default directories of containerd, CRI-O and podman, of nerdctl's
// namespaces, and of Nomad, as patterns.
var Dirs = []string{"/etc/cni/net.d", "/etc/cni/net.d/*", "/opt/cni/config"}

const maxFileBytes = 1 << 20

// Plugin is an entry of a list.
type Plugin struct {
	Type         string          `json:"type"`
	EgressRate   uint64          `json:"egressRate"`
	Capabilities map[string]bool `json:"capabilities"`
}

// LimitsEgress returns true for the plugin bandwidth, if it has or may get an egress rate.
func (p Plugin) LimitsEgress() bool {
	return p.Type == "bandwidth" && (p.EgressRate > 0 || p.Capabilities["bandwidth"])
}

// LimitsEgress returns true if a list of this network in Dirs has such a plugin.
func LimitsEgress(network string) bool {
	type list struct {
		Name    string   `json:"name"`
		Plugins []Plugin `json:"plugins"`
	}
	for _, dir := range Dirs {
		for _, l := range read[list](dir + "/*.conflist") {
			// Since CNI 1.1, a directory with the network's name may have more plugins.
			if l.Name == network && slices.ContainsFunc(append(l.Plugins, read[Plugin](dir+"/"+network+"/*.conf")...), Plugin.LimitsEgress) {
				return true
			}
		}
	}
	return false
}

// read decodes the matching files. It skips faulty ones, which no runtime can use either.
func read[T any](pattern string) (all []T) {
	files, _ := filepath.Glob(pattern) // a network's name has no special characters
	for _, file := range files {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxFileBytes {
			continue
		}
		var v T
		if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, &v) == nil {
			all = append(all, v)
		}
	}
	return all
}
