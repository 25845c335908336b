package cli

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/kernel/caller"
	"mknet/mknetd/internal/kernel/loopback"
	"mknet/spec/policy"
)

// hostFlags open single ways between the command of `mknetd run` and its host.
type hostFlags struct{ publish, sockets []string }

func (f *hostFlags) register(flags *pflag.FlagSet) {
	flags.StringSliceVarP(&f.publish, "publish", "p", nil, "let the host's localhost reach this TCP `PORT` of the command; also HOSTPORT:PORT or ADDRESS:HOSTPORT:PORT")
	flags.StringArrayVar(&f.sockets, "allow-socket", nil, "do not hide the Unix socket at this `PATH`; the command can then use its service to get around the list")
}

// ports returns the published ports, and the allowed ones of the host.
func (f hostFlags) ports(ofHost []uint16) (ports []loopback.Port, _ error) {
	for _, port := range ofHost {
		ports = append(ports, loopback.Port{Host: port, Inside: port})
	}
	for _, text := range f.publish {
		more, err := loopback.ParsePublished(text)
		if err != nil {
			return nil, fmt.Errorf("-p %q: %w", text, err)
		}
		ports = append(ports, slices.DeleteFunc(more, func(p loopback.Port) bool { return slices.Contains(ports, p) })...)
	}
	return ports, loopback.Check(ports)
}

// startRelay makes the host's sockets as the command's user, because a firewall or a server may
// trust those of root.
func startRelay(user account, inside loopback.Namespace, ports []loopback.Port) (*loopback.Relay, error) {
	host := loopback.NamespaceFunc(func(f func() error) error { return caller.As(&user.Credential, f) })
	relay, err := loopback.Start(host, inside, ports)
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w\n  -> choose another port of the host: -p HOSTPORT:PORT", err)
	}
	return relay, err
}

// closeRelay returns the ports that were used, and warns of those that never had a server.
func (p *Program) closeRelay(relay *loopback.Relay) (used []report.Relayed) {
	for _, c := range relay.Close() {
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
