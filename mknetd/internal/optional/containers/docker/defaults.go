package docker

import (
	"maps"

	"mknet/mknetd/internal/optional/containers/wanted"
)

// withBridgeDefaults adds those default-network-opts of dockerd's bridges without which a new network would be
// more open than a bridge, or lose its large packets. dockerd passes them only to the driver that they name.
func withBridgeDefaults(options, defaults map[string]string) map[string]string {
	all := map[string]string{}
	for _, key := range []string{wanted.BindingOption, wanted.BridgeOption + "enable_icc", wanted.MtuOption} {
		if value, given := defaults[key]; given {
			all[key] = value
		}
	}
	if _, given := options["mtu"]; given {
		delete(all, wanted.MtuOption)
	}
	maps.Copy(all, options)
	return all
}
