package doctor

import (
	"slices"

	"mknet/internal/linux/capability"
)

// needCapabilities are the checks that would blame the kernel for a missing capability.
var needCapabilities = []string{"kernel", "conntrack", "connections", "iptables", "flowtables"}

// checkCapabilities returns the one finding that stands for all checks of needCapabilities.
func checkCapabilities(only []string) []Finding {
	missing := capability.MissingForDaemon()
	asked := slices.ContainsFunc(only, func(name string) bool { return slices.Contains(needCapabilities, name) })
	if missing == nil || (len(only) > 0 && !asked) {
		return []Finding{}
	}
	what := missing.What + ". Doctor cannot check the kernel"
	return []Finding{{Check: "kernel", Reason: "no-capabilities", What: what, Do: missing.Cure}}
}
