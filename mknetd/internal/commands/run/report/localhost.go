package report

import (
	"fmt"
	"slices"

	"mknet/mknetd/internal/flows/advice"
	"mknet/spec/policy"
)

// curablePorts returns RefusedPorts, unless one of them may be a proxy on the host's localhost.
func (j Job) curablePorts() []uint16 {
	if slices.ContainsFunc(j.Proxies, advice.Proxy.IsLocal) {
		return nil
	}
	ports := slices.Compact(slices.Sorted(slices.Values(j.RefusedPorts)))
	return slices.DeleteFunc(ports, j.Deny.HasHostPort)
}

// missedPorts returns the entries for curablePorts.
func (j Job) missedPorts() (entries []string) {
	for _, port := range j.curablePorts() {
		entries = append(entries, fmt.Sprint("localhost:", port))
	}
	return entries
}

// NeededPorts returns the ports of the host's localhost that the job has used or missed, and further ones.
func (j Job) NeededPorts(further ...uint16) []uint16 {
	ports := append(j.curablePorts(), further...)
	for _, c := range j.Relayed {
		if c.Direction == policy.Egress.String() {
			ports = append(ports, c.Port)
		}
	}
	for _, f := range j.Flows {
		if j.IsToLocalhost(f) && !j.IsKnown(f) {
			ports = append(ports, f.Port)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// localhostHints explains refused connections. They are no denials, because the command may
// have meant a server of its own.
func (j Job) localhostHints() []string {
	const hint = "a connection was refused, and the command has a localhost of its own. " +
		"mknet checks no site's name there, so a proxy would open every site. " +
		"If the command needs another server of this host, add "
	if entries := j.missedPorts(); len(entries) > 0 {
		return []string{hint + flag(entries[:min(len(entries), maxCures)])}
	}
	return nil
}
