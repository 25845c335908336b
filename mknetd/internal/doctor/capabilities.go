package doctor

import (
	"errors"
	"slices"

	"mknet/mknetd/internal/system/capability"
)

// missingCapabilities returns nil if this process could be the daemon.
func missingCapabilities() *capability.Error {
	missing, _ := errors.AsType[*capability.Error](capability.CheckOnHost(capability.NetAdmin, capability.SysAdmin))
	return missing
}

// needCapabilities are the checks that would blame the kernel for a missing capability.
var needCapabilities = []string{"kernel", "conntrack", "connections", "iptables", "denials", "nftables", "flowtables"}

// checkCapabilities returns the one finding that stands for all checks of needCapabilities.
func checkCapabilities(only []string) []Finding {
	missing := missingCapabilities()
	asked := slices.ContainsFunc(only, func(name string) bool { return slices.Contains(needCapabilities, name) })
	if missing == nil || (len(only) > 0 && !asked) {
		return []Finding{}
	}
	return []Finding{{Check: "kernel", What: missing.What + ". Doctor cannot check the kernel", Do: missing.Cure}}
}
