// Package docker speaks the protocol of a remote network driver, and asks dockerd for what its calls lack.
package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"slices"

	"mknet/mknetd/internal/optional/containers/calls"
	"mknet/mknetd/internal/optional/containers/members"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Protocol answers dockerd.
type Protocol struct {
	Members *members.Keeper
	Store   *store.Store
	Log     *slog.Logger
	Check   func(n *wanted.Network, gateways []netip.Addr) error // completes a new network, or refuses it
}

// dockerCall has the fields of all calls to a remote driver (moby, libnetwork/drivers/remote/api).
type dockerCall struct {
	NetworkID, EndpointID, SandboxKey string
	IPv4Data, IPv6Data                []struct{ Pool, Gateway netip.Prefix }
	Interface                         struct {
		Address, AddressIPv6 netip.Prefix
		MacAddress           endpoint.MAC
	}
	Options map[string]json.RawMessage
}

func (c dockerCall) option(key string, value any) error {
	if text, ok := c.Options["com.docker.network."+key]; ok {
		if err := json.Unmarshal(text, value); err != nil {
			return fmt.Errorf("option %s of dockerd: %w", key, err)
		}
	}
	return nil
}

func (s *Protocol) Routes(mux *http.ServeMux) {
	const driver = "/NetworkDriver."
	calls.Handle(mux, "/Plugin.Activate", s.dockerActivate)
	calls.Handle(mux, driver+"GetCapabilities", func(context.Context, dockerCall) (any, error) {
		return map[string]string{"Scope": "local"}, nil
	})
	for name, answer := range map[string]dockerAnswer{
		"CreateNetwork":    s.dockerCreateNetwork,
		"DeleteNetwork":    s.dockerDeleteNetwork,
		"CreateEndpoint":   s.dockerCreateEndpoint,
		"DeleteEndpoint":   s.dockerDeleteEndpoint,
		"Join":             s.dockerJoin,
		"EndpointOperInfo": s.dockerOperInfo,
	} {
		calls.Handle(mux, driver+name, s.unlessCutOff(answer))
	}
	for _, name := range []string{
		"Leave", // dockerd still needs the link, and DeleteEndpoint follows
		"DiscoverNew", "DiscoverDelete", "ProgramExternalConnectivity", "RevokeExternalConnectivity",
	} {
		calls.Handle(mux, driver+name, func(context.Context, struct{}) (any, error) { return nil, nil })
	}
}

type dockerAnswer = func(context.Context, dockerCall) (any, error)

// unlessCutOff refuses a call that dockerd repeats without its body, after a crash of mknetd.
func (s *Protocol) unlessCutOff(answer dockerAnswer) dockerAnswer {
	return func(ctx context.Context, c dockerCall) (any, error) {
		if c.NetworkID != "" || c.EndpointID != "" {
			return answer(withDockerdAwake(ctx), c)
		}
		s.Members.Doubt() // the call may have removed any of them, so Follow must ask
		return nil, errors.New(calls.Away + ": mknetd was killed during this call, and dockerd cannot repeat it: run the command again")
	}
}

func (s *Protocol) dockerDeleteNetwork(_ context.Context, c dockerCall) (any, error) {
	return nil, s.Store.Remove(c.NetworkID + store.DockerNetworkSuffix)
}

func (s *Protocol) dockerDeleteEndpoint(ctx context.Context, c dockerCall) (any, error) {
	return nil, s.Members.Leave(ctx, c.EndpointID)
}

// dockerActivate is the first call of each dockerd, so no container is about to join.
func (s *Protocol) dockerActivate(ctx context.Context, _ dockerCall) (any, error) {
	s.Members.Sweep(ctx)
	s.Members.Doubt()
	all := s.Members.Members()
	for _, name := range s.Store.Files(store.DockerEndpointSuffix) {
		if !slices.ContainsFunc(all, func(m wanted.Member) bool { return m.ID+store.DockerEndpointSuffix == name }) {
			_ = s.Store.Remove(name) // it only takes room
		}
	}
	return map[string][]string{"Implements": {"NetworkDriver"}}, nil
}

func (s *Protocol) dockerJoin(ctx context.Context, c dockerCall) (_ any, err error) {
	var m wanted.Member
	if err := s.Store.Load(c.EndpointID+store.DockerEndpointSuffix, &m); err != nil {
		return nil, err
	}
	if _, err := os.Stat(c.SandboxKey); errors.Is(err, fs.ErrNotExist) {
		return nil, cmp.Or(checkDockerVersion(ctx), fmt.Errorf(
			"the container has no namespace %s: this driver needs Docker %d or newer, as root on this host",
			c.SandboxKey, oldestDocker))
	}
	m.Ports, err = c.ports()
	if err != nil {
		return nil, err
	}
	for i, p := range m.Ports {
		m.Ports[i].HostIP = cmp.Or(p.HostIP, m.Net.HostIP)
	}
	m.Netns = c.SandboxKey
	files, _ := readDockerFiles(m.Netns) // without them, the API's answer must do
	if err := s.identify(ctx, &m, files); err != nil {
		return nil, err
	}
	if m.Connecting || m.ContainerID == m.ID { // an older dockerd also has the namespace of a running container
		if err := checkDockerVersion(ctx); err != nil {
			return nil, err
		}
	}
	warning := s.Members.StartWarning(m)
	ep, m, err := s.Members.Join(ctx, m)
	if err != nil {
		return nil, err
	}
	if files != nil && !m.Connecting {
		s.warnOfDNS(m, files)
	}
	if warning != "" && files != nil && !m.Connecting {
		files.say(warning)
	}
	return joinReply(m, ep), nil
}

// warnOfDNS writes to the standard error of a starting container, because dockerd shows a driver's text only if
// the start fails. Several networks give one warning.
func (s *Protocol) warnOfDNS(m wanted.Member, files *dockerFiles) {
	hasWarned := func(other wanted.Member) bool {
		return other.Netns == m.Netns && other.ID != m.ID && other.IgnoresDNS()
	}
	if m.IgnoresDNS() && !slices.ContainsFunc(s.Members.Members(), hasWarned) {
		files.say("mknet: the setting dns has no effect under a list: " + wanted.AboutDNS)
	}
}

func (c dockerCall) ports() (ports []published.Port, _ error) {
	var bindings []struct {
		Proto                       uint8
		Port, HostPort, HostPortEnd uint16
		HostIP                      string
	}
	err := c.option("portmap", &bindings)
	for _, b := range bindings {
		if b.HostPortEnd > b.HostPort {
			b.HostPort = 0
		}
		ports = append(ports, published.Port{
			HostPort:      b.HostPort,
			ContainerPort: b.Port,
			Protocol:      policy.Protocol(b.Proto).String(),
			HostIP:        b.HostIP,
		})
	}
	return ports, err
}
