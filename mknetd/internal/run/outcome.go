package run

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/run/report"
	"mknet/mknetd/internal/subcmd"
	"mknet/mknetd/internal/system/exitstatus"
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
	flows, err := subcmd.AllFlows(ctx, c, j.flowRequest())
	needsFlows := j.report.failOnDenial || j.reportFile != nil || outcome.Learns
	if err != nil && needsFlows {
		return 0, fmt.Errorf("cannot list what was denied: %w", err)
	}
	if err != nil { // the workload's status counts more
		j.Warn("cannot list what was denied: " + subcmd.Message(err))
		return outcome.Status, nil
	}
	outcome.Flows = flows
	r := report.Of(outcome)
	status := outcome.Status
	if j.report.failOnDenial && status == 0 && len(r.Denied) > 0 {
		status = exitstatus.Denied
		fmt.Fprintln(j.Stderr, "mknetd: the command has succeeded, but --fail-on-denial fails the job")
	}
	fmt.Fprint(j.Stderr, r.Text())

	// If one of the two files fails, the user still gets the other.
	err = j.writeReport(r)
	if err != nil {
		err = fmt.Errorf("--report: %w", err)
	}
	if j.allowed.learnInto != nil {
		err = errors.Join(err, j.addLearned(outcome))
	} else if outcome.Learns {
		err = errors.Join(err, j.printLearned(ctx, c, outcome))
	}
	return status, err
}
