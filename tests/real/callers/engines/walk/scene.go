package walk

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"mknet/tests/lab/netlab"
)

const (
	publicPort  = 80 // each peer serves it, and a container may publish it
	privatePort = 81 // each peer serves it
	localPort   = 82 // only the host serves it, see localEntry
)

// The peers that are no containers.
const (
	theHost      = "the host"
	otherMachine = "another machine"
)

// scene has the peers that run after a step, by their names in the engine.
type scene struct {
	t     *testing.T
	peers map[string]peer
	asked func(name string) bool
}

func (s scene) of(c *container, at side) peer { return s.peers[at.name(c.name)] }

type peer struct {
	name       string
	ns         *netlab.Namespace // nil: the host
	nameServer string
	networks   map[string]addresses
}

type addresses struct{ IPAddress, GlobalIPv6Address string }

func (p peer) address(n *network, at side, f netlab.Family) string {
	both := p.networks[at.name(n.name)]
	return f.Pick(both.IPAddress, both.GlobalIPv6Address)
}

var nameServerLine = regexp.MustCompile(`(?m)^nameserver (\S+)`)

// inspect fails if the engine does not answer, or if a container that must run does not.
func (p *player) inspect() (scene, error) {
	machines := map[string]peer{theHost: {name: theHost}, otherMachine: {name: otherMachine, ns: p.host.Internet}}
	s := scene{t: p.t, asked: p.host.Asked, peers: machines}
	args := []string{"container", "inspect", stranger}
	for _, c := range p.running() {
		args = append(args, onMknet.name(c.name), onBridge.name(c.name))
	}
	out, err := netlab.Try(p.engine, args...)
	if err != nil {
		return s, err
	}
	var all []struct {
		Name, ResolvConfPath string
		State                struct {
			Pid   int
			Error string
		}
		NetworkSettings struct{ Networks map[string]addresses }
	}
	netlab.Must(p.t, json.Unmarshal([]byte(out), &all))
	for _, c := range all {
		if c.State.Pid == 0 {
			return s, fmt.Errorf("%s does not run: %s", c.Name, c.State.Error)
		}
		one := peer{
			name: strings.TrimPrefix(c.Name, "/"),
			// A mount in /run/netns would keep the namespace after the container's end.
			ns:         &netlab.Namespace{Name: fmt.Sprintf("../../proc/%d/ns/net", c.State.Pid)},
			nameServer: "127.0.0.1", // the default of resolv.conf(5)
			networks:   c.NetworkSettings.Networks,
		}
		text, err := os.ReadFile(c.ResolvConfPath)
		netlab.Must(p.t, err)
		if found := nameServerLine.FindSubmatch(text); found != nil {
			one.nameServer = string(found[1])
		}
		s.peers[one.name] = one
	}
	return s, nil
}

// serve lets each peer greet its clients with its name. Call stop before the next step, because a
// socket keeps its namespace alive.
func (s scene) serve() (stop func(), err error) {
	var listeners []net.Listener
	var servers sync.WaitGroup
	for name, p := range s.peers {
		ports := []int{publicPort, privatePort}
		if name == theHost {
			ports = append(ports, localPort)
		}
		for _, port := range ports {
			err = errors.Join(err, p.ns.Enter(func() error {
				l, err := net.Listen("tcp", fmt.Sprint(":", port))
				if err == nil {
					listeners = append(listeners, l)
					servers.Go(func() { greet(l, name) })
				}
				return err
			}))
		}
	}
	return func() {
		for _, l := range listeners {
			l.Close()
		}
		servers.Wait()
	}, err
}

func greet(l net.Listener, name string) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = io.WriteString(conn, name) // most probes have hung up already
		conn.Close()
	}
}
