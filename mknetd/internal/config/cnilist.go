package config

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
)

// cniDirs are the default directories of containerd, CRI-O and podman, of nerdctl's
// namespaces, and of Nomad, as patterns.
var cniDirs = []string{"/etc/cni/net.d", "/etc/cni/net.d/*", "/opt/cni/config"}

// CNIDirs returns these patterns, the usual directory first.
func CNIDirs() []string { return slices.Clone(cniDirs) }

// CNIFiles returns the files that a runtime reads from dir, which may be a pattern. It leaves out backups.
func CNIFiles(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "*")) // a faulty pattern has no files
	return slices.DeleteFunc(files, func(file string) bool {
		if !slices.Contains([]string{".conflist", ".conf", ".json"}, filepath.Ext(file)) {
			return true
		}
		info, err := os.Stat(file)
		return err == nil && !info.Mode().IsRegular()
	})
}

// CNIPlugin is an entry of a list.
type CNIPlugin struct {
	Type         string          `json:"type"`
	EgressRate   uint64          `json:"egressRate"`
	Capabilities map[string]bool `json:"capabilities"`
}

// LimitsEgress returns true for the plugin bandwidth, if it has or may get an egress rate.
func (p CNIPlugin) LimitsEgress() bool {
	return p.Type == "bandwidth" && (p.EgressRate > 0 || p.Capabilities["bandwidth"])
}

// limitsEgress returns true if a list of this network in cniDirs has such a plugin. CNI does not
// tell a plugin which plugins follow it.
func limitsEgress(network string) bool {
	type list struct {
		Name    string      `json:"name"`
		Plugins []CNIPlugin `json:"plugins"`
	}
	for _, dir := range cniDirs {
		for _, l := range readJSON[list](dir + "/*.conflist") {
			// Since CNI 1.1, a directory with the network's name may have more plugins.
			if l.Name == network && slices.ContainsFunc(append(l.Plugins, readJSON[CNIPlugin](dir+"/"+network+"/*.conf")...), CNIPlugin.LimitsEgress) {
				return true
			}
		}
	}
	return false
}

// readJSON decodes the matching files. It skips faulty ones, which no runtime can use either.
func readJSON[T any](pattern string) (all []T) {
	files, _ := filepath.Glob(pattern) // a network's name has no special characters
	for _, file := range files {
		var v T
		if json.Unmarshal(readSmallFile(file), &v) == nil {
			all = append(all, v)
		}
	}
	return all
}

// readSmallFile returns the text of a regular file, or nil if it is too large or cannot be read.
func readSmallFile(file string) []byte {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxFileBytes {
		return nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil
	}
	return text
}
