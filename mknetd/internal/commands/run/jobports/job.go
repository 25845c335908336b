// Package jobports relays the ports of localhost while `mknetd run` or `mknetd child run` runs.
package jobports

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"

	"mknet/internal/job"
	"mknet/internal/linux/loopback"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/policy/localports"
	"mknet/spec/api"
)

// maxPorts bounds the listeners that requests can give a job.
const maxPorts = 1024

// ErrAutoForChild is the reply to Auto for a child kernel without a job.
var ErrAutoForChild = errors.New("-p auto: mknet cannot see the sockets of another kernel, so name the port, or use --exec")

// Config says where a job's ports lead.
type Config struct {
	Host, Inside loopback.Namespace
	// The relay cannot reach the loopback of a child kernel. So it connects to the child's address,
	// and listens on the child's gateway. Both are zero for a command.
	Child, Gateway netip.Addr
	// Agent joins these ports to the localhost of a child's job. It is nil for all other workloads.
	Agent *job.Host
	Note  func(string) // tells the user of a port that Auto has opened; may be nil
}

// Job has the ports of one running job. Its methods are safe for concurrent use, except Listen and Close.
type Job struct {
	config  Config
	relay   *loopback.Relay
	control *net.UnixListener
	server  sync.WaitGroup

	mu        sync.Mutex // held for a whole change
	publisher publisher
}

// Start opens the first ports. Close the Job when done.
func Start(config Config, first localports.Set) (*Job, error) {
	relay, err := loopback.Start(config.Host, config.Inside, nil)
	if err != nil {
		return nil, err
	}
	if config.Agent != nil {
		relay.Connect = func(ctx context.Context, port uint16) (loopback.Stream, error) {
			return config.Agent.Connect(ctx, port)
		}
	}
	j := &Job{config: config, relay: relay}
	j.publisher = publisher{
		relay:   relay,
		inside:  config.Inside,
		agent:   config.Agent,
		changed: wakeup.NewSignal(),
		skipped: map[uint16]error{},
		note:    config.Note,
		named:   map[uint16]bool{},
	}
	if _, err := j.open(first); err != nil {
		j.Close()
		return nil, err
	}
	return j, nil
}

// Close ends the relay. It returns the counts, and warnings about servers that Auto has left out.
func (j *Job) Close() (counts []loopback.Count, warnings []string) {
	if j.control != nil {
		_ = j.control.Close() // it has no file to remove
	}
	j.server.Wait()
	j.publisher.stop()
	counts = j.relay.Close()
	return counts, j.publisher.warnings(counts)
}

// WithoutRelayed removes the ports of the job's own localhost that the relay serves or connects to.
func (j *Job) WithoutRelayed(ports []uint16) []uint16 {
	relayed := map[uint16]bool{}
	for _, count := range j.relay.Counts() {
		relayed[count.Inside] = true
	}
	return slices.DeleteFunc(ports, func(port uint16) bool { return relayed[port] })
}

// List returns the open ports.
func (j *Job) List() api.LocalPorts {
	j.mu.Lock()
	defer j.mu.Unlock()
	named, automatic := j.relay.Ports()
	text := localports.Set{Ports: named, Auto: j.publisher.runs()}.Text()
	for _, port := range automatic {
		text.Automatic = append(text.Automatic, port.Host)
	}
	return text
}

func (j *Job) withAddresses(ports []loopback.Port) (placed []loopback.Port) {
	for _, port := range ports {
		switch {
		case !port.Published:
			port.InsideAddress = j.config.Gateway
		case j.config.Agent == nil:
			port.InsideAddress = j.config.Child
		}
		placed = append(placed, port)
	}
	return placed
}

// open opens all ports or none, and returns the new ones.
func (j *Job) open(s localports.Set) (opened localports.Set, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if s.Auto && j.config.Child.IsValid() && j.config.Agent == nil {
		return opened, ErrAutoForChild
	}
	opened.Ports, err = j.relay.Add(j.withAddresses(s.Ports))
	if err != nil {
		return opened, withCure(err)
	}
	opened.Auto = s.Auto && !j.publisher.runs()
	err = j.tellAgent()
	if err == nil && opened.Auto {
		err = j.publisher.start()
	}
	if err != nil {
		j.relay.Remove(opened.Ports)
		j.publisher.changed.Send() // Add may have withdrawn an automatic port
		_ = j.tellAgent()          // a port of the child that stays open leads nowhere
		return localports.Set{}, err
	}
	return opened, nil
}

// tellAgent lets a child's job find the host's open ports at its own localhost.
func (j *Job) tellAgent() error {
	if j.config.Agent == nil {
		return nil
	}
	var numbers []uint16
	named, _ := j.relay.Ports()
	for _, port := range named {
		if !port.Published {
			numbers = append(numbers, port.Inside)
		}
	}
	if err := j.config.Agent.SetLocalhost(numbers); err != nil {
		return fmt.Errorf("the child's localhost: %w", err)
	}
	return nil
}

// checkRoom is only for requests, because the flags of a job's start have no such limit.
func (j *Job) checkRoom(s localports.Set) error {
	named, _ := j.relay.Ports()
	isOpen := func(p loopback.Port) bool { return slices.Contains(named, p) }
	fresh := slices.DeleteFunc(j.withAddresses(s.Ports), isOpen)
	if len(fresh) > 0 && len(named)+len(fresh) > maxPorts {
		return fmt.Errorf("a job can have %d open ports, and this one has %d", maxPorts, len(named))
	}
	return nil
}

func withCure(err error) error {
	failed, ok := errors.AsType[*loopback.ListenError](err)
	switch {
	case !ok || !errors.Is(err, syscall.EADDRINUSE):
		return err
	case failed.Port.Published:
		return fmt.Errorf("%w; choose another port of the host: -p HOSTPORT:PORT", err)
	}
	return fmt.Errorf("localhost:%d: the command itself uses this port of its own localhost", failed.Port.Inside)
}

// revoke closes all ports or none. It fails if one is not open, or would not stay closed.
func (j *Job) revoke(s localports.Set) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if s.Auto && !j.publisher.runs() {
		return errors.New("the job does not publish auto")
	}
	autoStays := j.publisher.runs() && !s.Auto
	named, automatic := j.relay.Ports()
	ports := j.withAddresses(s.Ports)
	for _, port := range ports {
		word := localports.Words(localports.Set{Ports: []loopback.Port{port}}.Text())
		if !slices.Contains(named, port) && !slices.Contains(automatic, port) {
			return fmt.Errorf("%s is not open", word)
		}
		if autoStays && port.CanBeAutomatic() {
			return fmt.Errorf("%s stays open, because the job publishes auto: revoke that too", word)
		}
	}
	if s.Auto {
		j.publisher.stop()
		j.relay.RemoveAutomatic()
	}
	j.relay.Remove(ports)
	j.publisher.changed.Send() // a server that has lost its named port is now one for Auto
	_ = j.tellAgent()          // the ports are closed also without the child's help
	return nil
}
