package jobports

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/job"
	"mknet/internal/linux/loopback"
	"mknet/internal/wakeup"
)

const maxWarnings = 8

// publisher does the work of Auto. It scans the namespace of a command, or takes the reports of a child's agent.
type publisher struct {
	relay    *loopback.Relay
	inside   loopback.Namespace
	agent    *job.Host // nil for a command
	reported atomic.Pointer[[]uint16]
	changed  wakeup.Signal // asks for a round
	retry    bool          // the last round has skipped a server
	skipped  map[uint16]error
	note     func(string)
	named    map[uint16]bool    // by a note
	cancel   context.CancelFunc // nil unless it runs
	work     sync.WaitGroup
}

func (p *publisher) runs() bool { return p.cancel != nil }

// start returns when the present servers are published. Those of a paused child follow later.
func (p *publisher) start() error {
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	if p.agent != nil {
		p.watchAgent(ctx)
	}
	if err := p.publish(); err != nil {
		p.stop()
		return fmt.Errorf("-p auto: %w", err)
	}
	p.work.Go(func() { p.follow(ctx) })
	return nil
}

// watchAgent takes the agent's reports until ctx ends. If the job runs, it waits a moment for the first one.
func (p *publisher) watchAgent(ctx context.Context) {
	p.reported.Store(new([]uint16))
	arrived := wakeup.NewSignal()
	p.work.Go(func() {
		p.agent.WatchServers(ctx, func(ports []uint16) {
			p.reported.Store(&ports)
			p.changed.Send()
			arrived.Send()
		})
	})
	select {
	case <-p.agent.Started():
		patient, cancel := context.WithTimeout(ctx, job.Patience)
		defer cancel()
		wakeup.Wait(patient, arrived)
	default:
	}
}

func (p *publisher) follow(ctx context.Context) {
	var took time.Duration
	for {
		var again <-chan time.Time
		if p.agent == nil || p.retry {
			again = time.After(job.ScanPause(took))
		}
		select {
		case <-again:
		case <-p.changed:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		_ = p.publish() // it has worked once, so the next round may work again
		took = time.Since(began)
	}
}

// servers returns the sorted ports at which the job's localhost has a server.
func (p *publisher) servers() ([]uint16, error) {
	if p.agent == nil {
		return Servers(p.inside)
	}
	return *p.reported.Load(), nil
}

func (p *publisher) publish() error {
	p.retry = false
	err := p.relay.PublishServers(p.servers, p.noteSkipped)
	_, automatic := p.relay.Ports()
	for _, port := range automatic {
		if p.note != nil && !p.named[port.Host] {
			p.named[port.Host] = true
			p.note(fmt.Sprintf("-p auto has opened localhost:%d. All users of this host can reach it", port.Host))
		}
	}
	return err
}

func (p *publisher) stop() {
	if p.runs() {
		p.cancel()
		p.work.Wait()
		p.cancel = nil
	}
}

func (p *publisher) noteSkipped(port uint16, why error) {
	p.retry = true
	if len(p.skipped) < maxWarnings {
		p.skipped[port] = why
	}
}

// warnings names the servers that the host could never reach. Call stop first.
func (p *publisher) warnings(relayed []loopback.Count) (lines []string) {
	for _, port := range slices.Sorted(maps.Keys(p.skipped)) {
		if !slices.ContainsFunc(relayed, func(c loopback.Count) bool { return c.Inside == port }) {
			const format = "-p auto has left out port %d, because %v. To publish it, add -p HOSTPORT:%[1]d"
			lines = append(lines, fmt.Sprintf(format, port, p.skipped[port]))
		}
	}
	return lines
}
