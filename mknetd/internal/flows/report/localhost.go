package report

import (
	"fmt"
	"slices"
)

// missedPorts returns the entries for RefusedPorts. None leads to a proxy on the host's localhost.
func (j Job) missedPorts() (entries []string) {
	for _, port := range slices.Compact(slices.Sorted(slices.Values(j.RefusedPorts))) {
		if !slices.ContainsFunc(j.Proxies, Proxy.isLocal) {
			entries = append(entries, fmt.Sprint("localhost:", port))
		}
	}
	return entries
}

// localhostHints explains refused connections. They are no denials, because the command may
// have meant a server of its own.
func (j Job) localhostHints(otherCause bool) []string {
	const hint = "a connection was refused, and the command has a localhost of its own. If it needs a server of this host, add "
	if entries := j.missedPorts(); len(entries) > 0 {
		return []string{hint + flag(entries[:min(len(entries), maxCures)])}
	}
	unexplained := j.Status != 0 && !otherCause && len(j.Proxies) == 0
	if j.RefusedItself && len(j.RefusedPorts) == 0 && unexplained {
		return []string{hint + "--allow localhost:PORT"}
	}
	return nil
}
