package jobserver

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/job"
	"mknet/internal/linux/loopback"
	"mknet/internal/wakeup"
	"mknet/mk-agent/internal/command"
)

const (
	// maxRefused is more than a report shows.
	maxRefused = 256
	// The clients of published ports get drainTime to read the last reply of a job, or stallTime if none reads.
	// stallTime also holds after one of stopSignals.
	drainTime = 30 * time.Second
	stallTime = 5 * time.Second
)

// localhost lets a job use the host's open ports at its own localhost, as a command of `mknetd run` does. The host
// has them at the child's gateway.
type localhost struct {
	gateway   netip.Addr
	relay     *loopback.Relay
	refusals  *loopback.Refusals
	changing  sync.Mutex
	clients   atomic.Int64 // the open connections to published ports
	sentBytes atomic.Int64 // to those clients
}

func newLocalhost(gateway netip.Addr, ports []uint16) (*localhost, error) {
	relay, err := loopback.Start(loopback.Here, loopback.Here, nil)
	if err != nil {
		return nil, err
	}
	l := &localhost{gateway: gateway, relay: relay}
	l.refusals, _ = loopback.WatchRefusals(loopback.Here) // without it, only a hint is missing
	return l, l.forward(ports)
}

// forward relays these ports, and no others.
func (l *localhost) forward(numbers []uint16) error {
	l.changing.Lock()
	defer l.changing.Unlock()
	var wanted []loopback.Port
	for _, number := range numbers {
		wanted = append(wanted, loopback.Port{
			Host:    number,
			Inside:  number,
			Address: l.gateway,
		})
	}
	open, _ := l.relay.Ports()
	l.relay.Remove(slices.DeleteFunc(open, func(p loopback.Port) bool { return slices.Contains(wanted, p) }))
	_, err := l.relay.Add(wanted)
	if failed, ok := errors.AsType[*loopback.ListenError](err); ok && errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("the job itself uses port %d", failed.Port.Inside)
	}
	return err
}

// servers returns the sorted ports on which the job listens.
func (l *localhost) servers() (ports []uint16) {
	l.changing.Lock() // a new port of the relay must not look like a server
	defer l.changing.Unlock()
	own, _ := l.relay.Ports()
	for _, server := range command.Listeners() {
		isOwn := slices.ContainsFunc(own, func(p loopback.Port) bool { return p.Inside == server.Port() })
		if loopback.ServesLocalhost(server.Addr()) && !isOwn {
			ports = append(ports, server.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// reportChange replies when the job's servers differ from the known ones. It gives up if the host ends the stream.
func (l *localhost) reportChange(ctx context.Context, known []uint16, host *job.Stream) {
	ctx, cancel := context.WithCancel(ctx)
	var reader sync.WaitGroup
	defer reader.Wait()
	defer host.Close()
	reader.Go(func() {
		_, _ = host.Read(make([]byte, 1)) // the host sends no more bytes
		cancel()
	})
	for {
		began := time.Now()
		ports := l.servers()
		if !slices.Equal(ports, known) {
			host.Reply(job.Reply{Ports: ports}, nil)
			return
		}
		if !wakeup.Sleep(ctx, job.ScanPause(time.Since(began))) {
			return
		}
	}
}

func (l *localhost) refused() []uint16 {
	ports := l.refusals.Ports()
	return ports[:min(len(ports), maxRefused)]
}

// connect serves one connection to a published port.
func (l *localhost) connect(ctx context.Context, port uint16, client *job.Stream) {
	l.clients.Add(1)
	defer l.clients.Add(-1)
	server, err := loopback.Dial(ctx, port)
	client.Reply(job.Reply{}, err)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, server.Close)()
	loopback.Join(countedStream{client, &l.sentBytes}, server)
}

// countedStream counts the bytes that it writes.
type countedStream struct {
	*job.Stream
	written *atomic.Int64
}

func (s countedStream) Write(b []byte) (int, error) {
	n, err := s.Stream.Write(b)
	s.written.Add(int64(n))
	return n, err
}

// drain waits for the bytes that a job has left in its sockets.
func (l *localhost) drain(limit time.Duration) {
	l.relay.Close()
	began := time.Now()
	progress := began
	for l.clients.Load() > 0 && time.Since(progress) < stallTime && time.Since(began) < limit {
		before := l.sentBytes.Load()
		time.Sleep(10 * time.Millisecond)
		if l.sentBytes.Load() > before {
			progress = time.Now()
		}
	}
}
