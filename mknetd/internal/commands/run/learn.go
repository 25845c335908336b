package run

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/run/report"
	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/spec/client"
)

// printLearned prints the policy of --learn.
func (j *job) printLearned(ctx context.Context, c *client.Client, outcome report.Job, to io.Writer) error {
	ctx, done := j.Shutdown.LimitCall(ctx)
	defer done()
	for _, proxy := range outcome.Proxies {
		fmt.Fprintln(to, "# warning:", proxy.Warning())
	}
	for _, port := range outcome.NeededPorts(j.allowed.filePorts...) {
		fmt.Fprintf(to, "# left out: a policy opens no port of the host, so keep --allow localhost:%d\n", port)
	}
	if denials := j.allowed.fileDenials.Entries(); len(denials) > 0 {
		text, _ := json.Marshal(denials) // strings always fit
		fmt.Fprintf(to, "deny: %s\n", text)
	}
	options := suggest.OptionsFor(outcome.Workload, j.allowed.fileSpec)
	options.Private = j.allowed.private
	out := j.Output
	out.Stdout = to
	return out.PrintSuggestion(ctx, c, outcome.Flows, options)
}

// addLearned adds to the file of --learn-into. It also prints the entries if that fails, so that
// the job need not run again.
func (j *job) addLearned(outcome report.Job) error {
	list := j.allowed.learnInto
	defer list.Close()
	needs, warnings := suggest.Needs(outcome.Workload, j.allowed.fileSpec)
	j.Warn(warnings...)
	entries, err := list.Add(needs, outcome.NeededPorts())
	if len(entries) > 0 {
		j.Warn(advice.UncheckedNote(needs)...)
	}
	if same, known := j.open.leadsTo(list.Path, list.File); known && !same {
		err = errors.New("was removed or replaced while the command ran")
	}
	path := quote.Line(list.Path)
	lines := strings.Join(entries, "\n  ")
	switch {
	case len(entries) > 0 && err != nil:
		fmt.Fprintf(j.Stderr, "mknetd: could not add to %s:\n  %s\n", path, lines)
	case len(entries) > 0:
		fmt.Fprintf(j.Stderr, "mknetd: added to %s:\n  %s\n", path, lines)
	case err == nil:
		fmt.Fprintf(j.Stderr, "mknetd: nothing to add to %s\n", path)
	}
	if err != nil {
		return fmt.Errorf("--learn-into %s: %w", path, err)
	}
	return nil
}
