package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
	"mknet/spec/privdir"
)

const listSuffix = ".list"

// changedList replaces the options of a network, because neither engine can change them.
type changedList struct {
	lifetime
	Name     string
	Original map[string]string // the options of `network create`
	Edits    lists.Edits       `json:",omitzero"`
	Options  map[string]string // the sum of both, which members and older releases read
	Since    time.Time         // earlier flows do not count for learning
}

func (l changedList) isChanged() bool { return !maps.Equal(l.Original, l.Options) }

// isOver also knows that podman gives a new network of the same name the same file.
func (l changedList) isOver(key string) bool {
	if isDockerKey(key) {
		return l.lifetime.isOver()
	}
	now, err := readPodmanNetwork(l.EndsWith)
	return l.lifetime.isOver() || (err == nil && now.key != key)
}

func (m *member) engineName() string {
	if m.ofDocker() {
		return "docker"
	}
	return "podman"
}

func isDockerKey(key string) bool { return strings.HasPrefix(key, "docker-") }

// networkKey has the network's ID, so that a later network of the same name inherits nothing.
func (m *member) networkKey() string {
	if m.ofDocker() {
		return m.Network
	}
	return "podman" + strings.TrimPrefix(m.ID, m.ContainerID)
}

// loadList leaves l as it is if no operator has changed the network.
func (s *Server) loadList(key string, l *changedList) {
	var found changedList
	if err := s.load(key+listSuffix, &found); err == nil {
		*l = found
	} else if !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("the stored list of a network is damaged, so it allows nothing until `mknetd policy set --network`",
			"network", key, "err", err)
		l.Options = map[string]string{optionAllow: ""}
	}
}

// followLists gives members the present options of their networks. It saves them, so that release 0.5
// would not open a revoked entry again.
func (s *Server) followLists(all []*member) {
	for _, m := range all {
		l := changedList{Options: m.Net.Options}
		s.loadList(m.networkKey(), &l)
		if !maps.Equal(l.Options, m.Net.Options) {
			m.Net.Options = l.Options
			_ = s.save(m.ID+memberSuffix, m, privdir.Unsynced) // this release reads the network's file again
		}
	}
}

// namedNetwork is a network that an operator has named.
type namedNetwork struct {
	changedList
	key      string // see networkKey
	attached string // the Network of its endpoints
	net      network
	gateways []netip.Addr
}

func newNamedNetwork(name, key, attached string, n network) namedNetwork {
	list := changedList{Name: name, Original: n.Options, Options: n.Options}
	return namedNetwork{changedList: list, key: key, attached: attached, net: n}
}

// member returns a container that has only this network.
func (n namedNetwork) member() *member {
	m := &member{Net: n.net}
	m.Net.Options = n.Options
	return m
}

// saveList also changes the file from which release 0.5 starts the containers of Docker.
func (s *Server) saveList(n namedNetwork, onlyCloses bool) error {
	err := s.save(n.key+listSuffix, n.changedList, privdir.Synced)
	if err != nil && onlyCloses {
		s.keep(n.key+listSuffix, n.changedList)
		return nil
	}
	if err != nil || !isDockerKey(n.key) {
		return err
	}
	var d dockerNetwork
	if err := s.load(filepath.Base(n.EndsWith), &d); err != nil {
		return err
	}
	d.Options = n.Options
	return s.save(filepath.Base(n.EndsWith), d, privdir.Synced)
}

// findNetwork takes the name that the engine shows, or that of `mknetd endpoints -o wide`. The result
// lacks an operator's changes: call loadList while you hold s.mu.
func (s *Server) findNetwork(ctx context.Context, name string) (namedNetwork, error) {
	found := append(s.dockerNetworksNamed(ctx, name), s.podmanNetworksNamed(name)...)
	switch len(found) {
	case 0:
		return namedNetwork{}, api.Errorf(api.NotFound, "no network with the driver mknet has the name %.200q "+
			"(see `docker network ls` or `podman network ls`; Compose puts the project's name in front, as in shop_default)", name)
	case 1:
		return found[0], nil
	}
	return namedNetwork{}, api.Errorf(api.InvalidArgument, "%q names %d networks: write %s or %s",
		name, len(found), found[0].attached, found[1].attached)
}

func (s *Server) dockerNetworksNamed(ctx context.Context, name string) (found []namedNetwork) {
	files := s.files(dockerNetworkSuffix)
	if len(files) == 0 { // a question would make systemd start dockerd
		return nil
	}
	id := s.dockerNetworkID(ctx, name)
	for _, file := range files {
		var d dockerNetwork
		key := fmt.Sprintf("docker-%.12s", strings.TrimSuffix(file, dockerNetworkSuffix))
		if (file != id+dockerNetworkSuffix && key != name) || s.load(file, &d) != nil {
			continue
		}
		n := newNamedNetwork(name, key, key, d.network)
		n.EndsWith = filepath.Join(s.cfg.StateDir, "containers", file)
		n.gateways = d.Gateways
		found = append(found, n)
	}
	return found
}

// dockerNetworkID needs no dockerd for a network with running containers.
func (s *Server) dockerNetworkID(ctx context.Context, name string) string {
	if m, ok := s.anyMember(func(m *member) bool { return m.ofDocker() && m.NetworkName == name }); ok {
		return m.DockerNetwork
	}
	var reply struct{ ID, Name string }
	_, _ = askDocker(ctx, "/networks/"+url.PathEscape(name), &reply) // podman may have the network
	if reply.Name != name && len(name) < 12 {
		return "" // dockerd also takes "db" for the beginning of an ID
	}
	return reply.ID
}

func (s *Server) anyMember(fits func(*member) bool) (member, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.members {
		if fits(m) {
			return *m, true
		}
	}
	return member{}, false
}

func (s *Server) podmanNetworksNamed(name string) (found []namedNetwork) {
	names := []string{name, "podman-" + name}
	files, _ := filepath.Glob(podmanNetworkFiles) // the pattern is valid
	for _, file := range files {
		if n, err := readPodmanNetwork(file); err == nil && slices.Contains(names, n.attached) {
			found = append(found, n)
		}
	}
	// If podman has its files elsewhere, only a running container shows the network.
	m, runs := s.anyMember(func(m *member) bool { return !m.ofDocker() && slices.Contains(names, m.Network) })
	if len(found) == 0 && runs {
		found = append(found, newNamedNetwork(name, m.networkKey(), m.Network, m.Net))
	}
	return found
}

func readPodmanNetwork(file string) (namedNetwork, error) {
	var p struct {
		podmanNetwork
		Driver  string
		Created time.Time
	}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	if err != nil || p.Driver != "mknet" {
		return namedNetwork{}, err
	}
	n := newNamedNetwork(p.Name, fmt.Sprintf("podman-%.12s", p.ID), "podman-"+p.Name, p.network())
	n.EndsWith = file
	n.Since = p.Created // the flows of an earlier network have the same name
	for _, subnet := range p.Subnets {
		n.gateways = append(n.gateways, subnet.Gateway)
	}
	return n, nil
}
