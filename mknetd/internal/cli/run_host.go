package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/loopback"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/run/caller"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// hostFlags open single ways between the command of `mknetd run` and its host.
type hostFlags struct{ publish, sockets []string }

func (f *hostFlags) register(flags *pflag.FlagSet) {
	flags.StringSliceVarP(&f.publish, "publish", "p", nil, "let the host's localhost reach this TCP `PORT` of the command; "+
		"also HOSTPORT:PORT, ADDRESS:HOSTPORT:PORT, or auto for each port on which it listens")
	flags.StringArrayVar(&f.sockets, "allow-socket", nil, "do not hide the Unix socket at this `PATH`; the command can then use its service to get around the list")
}

// ports returns the published ports, and the allowed ones of the host.
func (f hostFlags) ports(ofHost []uint16) ([]loopback.Port, error) {
	set, err := jobports.Parse(specapi.LocalPorts{Localhost: ofHost, Published: f.publish})
	if err != nil {
		return nil, err
	}
	return set.Ports, loopback.Check(set.Ports)
}

func (f hostFlags) publishesAll() bool { return slices.ContainsFunc(f.publish, jobports.IsAuto) }

// hostAs makes the relay's sockets on the host as the command's user, because a firewall or a
// server may trust those of root.
func hostAs(user account) loopback.Namespace {
	return loopback.NamespaceFunc(func(f func() error) error { return caller.As(&user.Credential, f) })
}

// listenForPorts lets `policy allow` and `policy revoke` reach the relay. The job works without that.
func (p *Program) listenForPorts(relay *jobports.Job, g endpoint.Generation) {
	if err := relay.Listen(g); err != nil {
		p.warn([]string{"the ports of localhost cannot change while this job runs: " + err.Error()})
	}
}

// portsToAdvise returns the refused ports at which the host has a server. If it has none, the
// other ports may still explain a failure, but no list should learn them.
func portsToAdvise(refused []uint16, job report.Job) []uint16 {
	if len(refused) == 0 {
		return nil
	}
	servers, _ := loopback.Servers(loopback.Here) // without them, only a failed job gets the hint
	served := slices.DeleteFunc(servers, func(port uint16) bool { return !slices.Contains(refused, port) })
	if len(served) == 0 && job.Status != 0 && !job.Learns {
		return refused[:1]
	}
	return served
}

// closeRelay returns the ports that were used, and warns of those that never had a server.
func (p *Program) closeRelay(relay *jobports.Job) (used []report.Relayed) {
	counts, warnings := relay.Close()
	p.warn(warnings)
	for _, c := range counts {
		direction, server := policy.Egress, fmt.Sprint("the host's localhost:", c.Host)
		if c.Published {
			direction, server = policy.Ingress, fmt.Sprint("the command's localhost:", c.Inside)
		}
		if c.Published && c.InsideAddress.IsValid() {
			server = fmt.Sprintf("port %d of the child's address %s", c.Inside, c.InsideAddress)
		}
		if c.Connections > 0 {
			used = append(used, report.Relayed{Direction: direction.String(), Port: c.Host, Connections: c.Connections})
		} else if c.Failures > 0 {
			p.warn([]string{"no server has answered at " + server})
		}
	}
	return used
}
