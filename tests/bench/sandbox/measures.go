package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/bench/report"
)

// maxLost ends a hopeless run, because each loss can take 5 s.
const maxLost = 20

// first resolves a new name with a new address for each TLS handshake, while mknetd is replaced.
func (n *node) first(p *pod, count int, s report.Sample) error {
	var made, lost int
	done := make(chan error, 1)
	go func() {
		done <- p.Enter(func() error {
			for ; made < count && lost < maxLost; made++ {
				i := n.unique + 1 + made
				hello, err := clientHello(nameOf(i))
				if err := errors.Join(err, p.lookup(i), p.shake(server(i), hello, nil)); err != nil {
					lost++
					fmt.Fprintf(os.Stderr, "connection %d is lost: %v\n", made, err)
				}
			}
			return nil
		})
	}()
	for upgrade := true; len(done) == 0; upgrade = !upgrade {
		if err := n.replaceDaemon(upgrade); err != nil {
			return err
		}
		if s["kills"]++; upgrade && len(done) == 0 {
			s["upgrades"]++
		}
		time.Sleep(rand.N(500 * time.Millisecond))
	}
	records := map[string]int{}
	err := errors.Join(<-done, n.client.Flows(context.Background(), api.FlowRequest{Endpoint: p.Name}, func(page api.FlowPage) error {
		for _, f := range page.Flows {
			if f.Protocol != api.FlowDNS {
				records[f.Verdict+" "+f.Name+" "+f.Rule]++
			}
		}
		return nil
	}))
	for i := range made {
		if records["allow "+nameOf(n.unique+1+i)+" endpoint egress[0]"] != 1 {
			s["wrong-records"]++
		}
	}
	s["made"], s["lost"] = float64(made), float64(lost)
	return err
}

// replaceDaemon kills mknetd, and starts the same build or the other one.
func (n *node) replaceDaemon(upgrade bool) error {
	const marks = "/sys/fs/bpf/mknet*/build-*"
	before, _ := filepath.Glob(marks) // the pattern is valid
	n.daemon.Kill()
	if upgrade {
		n.program, n.other = n.other, n.program
	}
	if err := n.startDaemon(); err != nil {
		return err
	}
	if after, _ := filepath.Glob(marks); upgrade && slices.Equal(before, after) {
		return fmt.Errorf("%s did not replace the eBPF programs of %s", n.program, n.other)
	}
	return nil
}

func (n *node) query(p *pod, count int, s report.Sample) error {
	for measure, name := range map[string]func(i int) int{
		"known-cpu": func(i int) int { return 1 + i%knownNames },
		"new-cpu":   func(int) int { n.unique++; return n.unique },
	} {
		before := spent(p.forwarder)
		if _, err := p.repeat(count, func(i int) error { return p.lookup(name(i)) }); err != nil {
			return err
		}
		s[measure] = microseconds(spent(p.forwarder)-before, count)
	}
	return nil
}

func (n *node) connect(p *pod, count int, s report.Sample) error {
	before := spent(n.daemon)
	own, err := p.repeat(count, func(i int) error { return p.dial(1+i%knownNames, 80) })
	time.Sleep(110 * time.Millisecond) // mknetd reads the last records
	daemon := spent(n.daemon) - before
	s["connect-cpu"], s["daemon-cpu"] = microseconds(own+daemon, count), microseconds(daemon, count)
	return err
}

func (n *node) reject(p *pod, count int, s report.Sample) error {
	took := make([]float64, count)
	_, err := p.repeat(count, func(i int) error {
		begin := time.Now()
		if err := p.dial(1, 22); !errors.Is(err, unix.ECONNREFUSED) {
			return errors.Join(errors.New("a denied connection was not refused"), err)
		}
		took[i] = 1000 * time.Since(begin).Seconds()
		return nil
	})
	s["p99"] = p99(took)
	return err
}

// repeat calls f inside the pod, and returns the CPU time.
func (p *pod) repeat(count int, f func(i int) error) (cpu time.Duration, err error) {
	err = p.Enter(func() (err error) {
		before := clock(unix.CLOCK_THREAD_CPUTIME_ID)
		for i := 0; i < count && err == nil; i++ {
			err = f(i)
		}
		cpu = clock(unix.CLOCK_THREAD_CPUTIME_ID) - before
		return err
	})
	return cpu, err
}

// uniquePolicy has a name of its own, so that no two endpoints share a table.
func uniquePolicy() endpoint.Policy {
	return allowing(fmt.Sprintf(`{"domain":"pypi.example"},{"domain":"*.git.example"},{"domain":"n%d.example"}`, rand.Uint64()))
}

func (n *node) fill(count int, s report.Sample) error {
	n.filled, s["size"] = make([]endpoint.Generation, count), float64(count)
	_, err := timed(count, 4, func(i int) (err error) {
		ep, err := n.add(fmt.Sprint("p", i), uniquePolicy())
		n.filled[i] = ep.Generation
		return err
	})
	return err
}

func (n *node) setOne(int) error {
	_, err := n.client.SetEndpointPolicy(context.Background(), n.filled[rand.N(len(n.filled))], uniquePolicy())
	return err
}

func (n *node) set(count int, s report.Sample) error {
	before := spent(n.daemon)
	took, err := timed(count, 1, n.setOne)
	s["set"], s["set-p99"], s["set-cpu"] = report.Median(took), p99(took), microseconds(spent(n.daemon)-before, count)/1000
	return err
}

func (n *node) setMany(count int, s report.Sample) error {
	if err := n.set(count, s); err != nil {
		return err
	}
	begin := time.Now()
	_, err := timed(count, 8, n.setOne)
	s["set-rate"] = float64(count) / time.Since(begin).Seconds()
	return err
}

// timed returns the milliseconds of each call.
func timed(count, atOnce int, f func(i int) error) ([]float64, error) {
	took := make([]float64, count)
	calls, ctx := errgroup.WithContext(context.Background())
	calls.SetLimit(atOnce)
	for i := 0; i < count && ctx.Err() == nil; i++ {
		calls.Go(func() error {
			defer func(begin time.Time) { took[i] = 1000 * time.Since(begin).Seconds() }(time.Now())
			return f(i)
		})
	}
	return took, calls.Wait()
}

func microseconds(sum time.Duration, count int) float64 { return 1e6 * sum.Seconds() / float64(count) }

func p99(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)*99/100] }
