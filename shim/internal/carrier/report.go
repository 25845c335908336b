package carrier

import (
	"context"
	"errors"
	"sync"
	"time"

	"mknet/internal/crash"
	"mknet/internal/link/rxcount"
	"mknet/internal/wakeup"
	"mknet/shim/internal/binding"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var countersReported = crash.New("shim.counters-reported")

// Times for reports to mknetd. A shim waits for a report only at its end: for lastReportBudget,
// or for reportBudget if the report has the error that ends the shim.
const (
	reportEvery      = 5 * time.Second
	reportAgain      = time.Second // after a failed report
	reportBudget     = 2 * time.Second
	lastReportBudget = 500 * time.Millisecond
)

// Figures is the part of mknetd that keeps the counters of endpoints. A
// *client.Client is one.
type Figures interface {
	Counters(ctx context.Context, gen endpoint.Generation) (api.CountersReply, error)
	ReportCounters(ctx context.Context, gen endpoint.Generation, req api.CountersReport) error
}

// reporter sends the counters of a shim to mknetd in the background.
type reporter struct {
	c     *Carrier
	gen   endpoint.Generation
	begun bool // the counters of earlier shims were read
}

// mapCount lets the pump count in mknetd's file. If that fails, mknetd takes the count from the reports.
func (c *Carrier) mapCount(b *binding.Binding) (unmap func()) {
	count, unmap, err := rxcount.Map(b.CountFile)
	if err != nil {
		c.cfg.Log.Info("the child's usage depends on reports", "endpoint", b.Endpoint.Generation.Short(), "err", err)
		return func() {}
	}
	count.ByShim.Store(true)
	c.counters.Billed = count
	return unmap
}

// startReports starts the reports. The returned function takes the error that ends the shim, sends
// the last report and waits for it.
func (c *Carrier) startReports(gen endpoint.Generation) (stop func(error)) {
	if c.cfg.Figures == nil {
		return func(error) {}
	}
	r := &reporter{c: c, gen: gen}
	ctx, cancel := context.WithCancel(context.Background())
	stopping := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { r.run(ctx, stopping) })
	return func(end error) {
		defer cancel()
		budget := lastReportBudget
		if end != nil {
			budget = reportBudget
		}
		limit := time.AfterFunc(budget, cancel)
		defer limit.Stop()
		// Let a running report finish. If it were cancelled, mknetd could store it after the last one.
		close(stopping)
		running.Wait()
		if !errors.Is(end, binding.ErrGone) { // else mknetd keeps the reports of a successor
			_ = r.report(ctx) // mknetd may be gone too
		}
	}
}

// reportSoon asks for a report because the status has changed.
func (c *Carrier) reportSoon() {
	c.reportNow.Send()
}

func (r *reporter) run(ctx context.Context, stopping <-chan struct{}) {
	for {
		wait := reportEvery
		if err := r.report(ctx); err != nil {
			r.c.cfg.Log.Debug("counters not reported", "generation", r.gen.String(), "err", err)
			wait = reportAgain
			r.c.idle.Report.Send()
		}
		if !r.awaitNews(wait, stopping) {
			return
		}
	}
}

// awaitNews returns true at once after a change of the status. New counters must wait for the pause.
func (r *reporter) awaitNews(pause time.Duration, stopping <-chan struct{}) bool {
	paused := time.After(pause)
	var counted wakeup.Signal
	for {
		select {
		case <-stopping:
			return false
		case <-r.c.reportNow:
			return true
		case <-paused:
			counted = r.c.idle.Report
		case <-counted:
			return true
		}
	}
}

// report sends the current totals. The first report reads the counters of earlier shims, so
// that the totals continue from there.
func (r *reporter) report(ctx context.Context) error {
	if r.c.revoked.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportBudget)
	defer cancel()
	if !r.begun {
		rep, err := r.c.cfg.Figures.Counters(ctx, r.gen)
		if err != nil && api.CodeOf(err) != api.NotFound {
			return err
		}
		r.c.mu.Lock()
		r.c.before = rep.Counters
		r.c.mu.Unlock()
		r.begun = true
	}
	status := r.c.Status()
	report := api.CountersReport{
		Sandbox: status.Sandbox, Counters: status.Counters, NoIPv6: status.NoIPv6, Offline: status.Offline,
	}
	if billed := r.c.counters.Billed; billed != nil {
		report.Counters.TxPackets = billed.Packets.Load()
		report.Counters.TxBytes = billed.Bytes.Load()
	}
	err := r.c.cfg.Figures.ReportCounters(ctx, r.gen, report)
	countersReported.Here()
	return err
}
