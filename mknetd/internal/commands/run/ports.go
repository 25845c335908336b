package run

import (
	"fmt"
	"slices"

	"mknet/internal/linux/loopback"
	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/run/jobports"
	"mknet/mknetd/internal/commands/run/report"
	"mknet/mknetd/internal/policy/localports"
	specapi "mknet/spec/api"
	"mknet/spec/policy"
)

// relayedPorts returns the published ports, and the allowed ones of the host.
func (f *jobFlags) relayedPorts(ofHost []uint16) ([]loopback.Port, error) {
	set, err := localports.Parse(specapi.LocalPorts{Localhost: ofHost, Published: f.publish})
	if err != nil {
		return nil, err
	}
	return set.Ports, loopback.Check(set.Ports)
}

func (f *jobFlags) publishesAll() bool { return slices.ContainsFunc(f.publish, localports.IsAuto) }

// hostAs makes the relay's sockets on the host as the job's user, because a firewall or a
// server may trust those of root.
func hostAs(user account) loopback.Namespace {
	return loopback.NamespaceFunc(func(f func() error) error { return caller.As(&user.Credential, f) })
}

// acceptPortChanges lets `policy allow` and `policy revoke` reach the relay. The job works without that.
func (j *job) acceptPortChanges(relay *jobports.Job) {
	if err := relay.Listen(j.endpoint.Generation); err != nil {
		j.Warn("the ports of localhost cannot change while this job runs: " + err.Error())
	}
}

// closeRelay returns the ports that were used, and warns of those that never had a server.
func (j *job) closeRelay(relay *jobports.Job) (used []report.Relayed) {
	counts, warnings := relay.Close()
	j.Warn(warnings...)
	for _, c := range counts {
		direction := policy.Egress
		server := fmt.Sprint("the host's localhost:", c.Host)
		if c.Published {
			direction = policy.Ingress
			server = fmt.Sprint("the command's localhost:", c.Inside)
		}
		if c.Published && c.InsideAddress.IsValid() {
			server = fmt.Sprintf("port %d of the child's address %s", c.Inside, c.InsideAddress)
		}
		if c.Connections > 0 {
			used = append(used, report.Relayed{
				Direction:   direction.String(),
				Port:        c.Host,
				Connections: c.Connections,
			})
		} else if c.Failures > 0 {
			j.Warn("no server has answered at " + server)
		}
	}
	return used
}
