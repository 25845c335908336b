package carrier

import (
	"context"
	"time"

	"mknet/spec/api"
	"mknet/spec/crash"
	"mknet/spec/endpoint"
)

var countersReported = crash.New("shim.counters-reported")

// Times for reports of counters to mknetd. A shim waits for a report only at its end, at
// most for lastReportBudget.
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

// startReports starts the reports. The returned function sends the last one and waits for
// it.
func (c *Carrier) startReports(gen endpoint.Generation) (stop func()) {
	if c.cfg.Figures == nil {
		return func() {}
	}
	r := &reporter{c: c, gen: gen}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.run(ctx)
	}()
	return func() {
		cancel()
		<-done
		last, cancel := context.WithTimeout(context.Background(), lastReportBudget)
		defer cancel()
		_ = r.report(last) // mknetd may be gone too
	}
}

// reportSoon asks for a report because a session began or ended.
func (c *Carrier) reportSoon() {
	select {
	case c.reportNow <- struct{}{}:
	default: // there is a request already
	}
}

func (r *reporter) run(ctx context.Context) {
	for {
		wait := reportEvery
		if err := r.report(ctx); err != nil {
			r.c.cfg.Log.Debug("counters not reported", "generation", r.gen.String(), "err", err)
			wait = reportAgain
		}
		t := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			t.Stop()
			return
		case <-t.C:
		case <-r.c.reportNow:
			t.Stop()
		}
	}
}

// report sends the current totals. The first report reads the counters of earlier shims, so
// that the totals continue from there.
func (r *reporter) report(ctx context.Context) error {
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
	err := r.c.cfg.Figures.ReportCounters(ctx, r.gen, api.CountersReport{Sandbox: r.c.cfg.Request.Sandbox, Counters: status.Counters, NoIPv6: status.NoIPv6})
	countersReported.Here()
	return err
}
