package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/spec/client"
)

// printLearned prints the policy of --learn.
func (p *Program) printLearned(ctx context.Context, c *client.Client, job report.Job) error {
	for _, proxy := range job.Proxies {
		fmt.Fprintln(p.Stdout, "# warning:", proxy.Warning())
	}
	for _, port := range job.NeededPorts(job.FiledPorts...) {
		fmt.Fprintf(p.Stdout, "# left out: a policy opens no port of the host, so keep --allow localhost:%d\n", port)
	}
	return p.printSuggestion(ctx, c, job.Flows, suggest.OptionsFor(job))
}

// addLearned adds to the file of --learn-into. It also prints the entries if that fails, so that
// the job need not run again.
func (p *Program) addLearned(open opener, job report.Job) error {
	list := job.LearnInto
	defer list.Close()
	needs, warnings := suggest.Needs(job)
	p.warn(warnings)
	entries, err := list.Add(needs, job.NeededPorts())
	if same, known := leadsTo(open, list.Path, list.File); known && !same {
		err = errors.New("was removed or replaced while the command ran")
	}
	path := visible(list.Path)
	lines := strings.Join(entries, "\n  ")
	switch {
	case len(entries) > 0 && err != nil:
		fmt.Fprintf(p.Stderr, "mknetd: could not add to %s:\n  %s\n", path, lines)
	case len(entries) > 0:
		fmt.Fprintf(p.Stderr, "mknetd: added to %s:\n  %s\n", path, lines)
	case err == nil:
		fmt.Fprintf(p.Stderr, "mknetd: nothing to add to %s\n", path)
	}
	if err != nil {
		return fmt.Errorf("--learn-into %s: %w", path, err)
	}
	return nil
}
