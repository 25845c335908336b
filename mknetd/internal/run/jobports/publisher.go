package jobports

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"mknet/internal/loopback"
)

const (
	// publishPeriod is shorter than a browser needs to open a link. The kernel reports no new listener.
	publishPeriod = 100 * time.Millisecond
	// pauseFactor keeps a command with very many listeners from using up a CPU.
	pauseFactor = 9
	maxWarnings = 8
)

// publisher does the work of Auto.
type publisher struct {
	relay    *loopback.Relay
	servers  func() ([]uint16, error)
	skipped  map[uint16]error
	note     func(string)
	named    map[uint16]bool // by a note
	stopping chan struct{}   // nil unless it runs
	work     sync.WaitGroup
}

func (p *publisher) runs() bool { return p.stopping != nil }

// start returns when the present servers are published.
func (p *publisher) start() error {
	if err := p.publish(); err != nil {
		return fmt.Errorf("-p auto: %w", err)
	}
	p.stopping = make(chan struct{})
	p.work.Go(p.follow)
	return nil
}

func (p *publisher) follow() {
	pause := publishPeriod
	for {
		select {
		case <-time.After(pause):
		case <-p.stopping:
			return
		}
		began := time.Now()
		_ = p.publish() // it has worked once, so the next round may work again
		pause = max(publishPeriod, pauseFactor*time.Since(began))
	}
}

func (p *publisher) publish() error {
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
		close(p.stopping)
		p.work.Wait()
		p.stopping = nil
	}
}

func (p *publisher) noteSkipped(port uint16, why error) {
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
