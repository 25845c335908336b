package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"mknet/internal/job/exitstatus"
	"mknet/mknetd/internal/commands/run/report"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/flows/advice"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// newOutcome returns all that a report needs to know before the workload starts.
func (j *job) newOutcome(name string, dns endpoint.DNS) report.Job {
	return report.Job{Workload: advice.Workload{
		Name:   name,
		Spec:   j.allowed.rights.Spec,
		Deny:   j.allowed.rights.Denials,
		Learns: j.lists.learns(),
		Search: append(slices.Clone(dns.Search), dns.Domain),
	}}
}

// reportOutcome tells what the workload has missed, and returns the job's exit status.
func (j *job) reportOutcome(ctx context.Context, c *client.Client, outcome report.Job) (int, error) {
	outcome.Stopped = j.Shutdown.Signal() != 0
	asking, done := j.Shutdown.LimitCall(ctx)
	flows, err := subcmd.AllFlows(asking, c, j.flowRequest())
	if err == nil && j.reportFile != nil {
		outcome.Usage = j.usage(asking, c)
	}
	done()
	needsFlows := j.report.failOnDenial || j.reportFile != nil || outcome.Learns
	if err != nil && needsFlows {
		return 0, fmt.Errorf("cannot list what was denied: %w", err)
	}
	if err != nil { // the workload's status counts more
		j.Warn("cannot list what was denied: " + subcmd.Message(err))
		withoutFlows := report.Job{Status: outcome.Status, Stopped: outcome.Stopped, Hidden: outcome.Hidden}
		fmt.Fprint(j.Stderr, report.Of(withoutFlows).Text())
		return outcome.Status, nil
	}
	outcome.Flows = flows
	r := report.Of(outcome)
	fmt.Fprint(j.Stderr, r.Text())
	status := outcome.Status
	if j.report.failOnDenial && status == 0 && len(r.Denied) > 0 {
		status = exitstatus.Denied
		fmt.Fprintln(j.Stderr, "mknetd: the command has succeeded, but --fail-on-denial fails the job")
	}

	var policy strings.Builder
	if j.allowed.learnInto != nil {
		err = j.addLearned(outcome)
	} else if outcome.Learns {
		err = j.printLearned(ctx, c, outcome, &policy)
	}

	// The endpoint does not wait for the readers of the results, and these do not wait for mknetd.
	var deleting sync.WaitGroup
	defer deleting.Wait()
	deleting.Go(func() { j.deleteEndpoint(ctx, c) })
	return status, errors.Join(j.writeResults(r, policy.String()), err)
}

// usage returns the totals of the job's endpoint. If mknetd has none, it warns and returns nil.
func (j *job) usage(ctx context.Context, c *client.Client) *api.Traffic {
	totals, err := c.Usage(ctx, j.endpoint.Generation)
	if err != nil {
		j.Warn("the report has no usage: " + subcmd.Message(err))
		return nil
	}
	return &totals
}

// writeResults writes the report and the policy of --learn. If one fails, the user still gets the other.
func (j *job) writeResults(r report.Report, policy string) error {
	var errs []error
	if err := j.writeReport(r); err != nil {
		errs = append(errs, fmt.Errorf("--report: %w", err))
	}
	if err := j.writeResult(j.Stdout, policy); err != nil {
		errs = append(errs, fmt.Errorf("--learn: %w", err))
	}
	return errors.Join(errs...)
}
