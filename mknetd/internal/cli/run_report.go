package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/flows/suggest"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// statusDenied is the exit status for --fail-on-denial.
const statusDenied = 123

// reportFlags say what `mknetd run` does with the records of its command.
type reportFlags struct {
	path, format string
	failOnDenial bool
	file         *os.File
}

func (f *reportFlags) register(flags *pflag.FlagSet) {
	flags.BoolVar(&f.failOnDenial, "fail-on-denial", false, "end with status 123 if the command succeeds, but something was denied")
	flags.StringVar(&f.path, "report", "", "write what was allowed and denied to this `FILE`")
	flags.StringVar(&f.format, "report-format", "", "json or markdown (default: markdown if FILE ends with .md, else json)")
}

// create opens the report before the command starts, so that a wrong path costs no job.
func (f *reportFlags) create(open opener, lists []string) (err error) {
	switch f.format = strings.ToLower(f.format); {
	case !slices.Contains([]string{"", "json", "markdown", "md"}, f.format):
		return errors.New("--report-format must be json or markdown")
	case f.path == "-":
		return errors.New("--report -: standard output is the command's, so name a file")
	case f.path == "" && f.format != "":
		return errors.New("--report-format needs --report FILE")
	case f.path == "":
		return nil
	}
	if f.file = standardStream(f.path); f.file != nil {
		return nil
	}
	if f.file, err = open(f.path, os.O_WRONLY|os.O_CREATE); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	if slices.ContainsFunc(lists, func(list string) bool { same, _ := leadsTo(list, f.file); return same }) {
		return fmt.Errorf("--report %q: would overwrite the file of -f", f.path)
	}
	_ = f.file.Truncate(0) // a pipe cannot be cut
	return nil
}

// standardStream returns nil for other paths. If such a stream goes to a log file, opening it
// again would overwrite that log.
func standardStream(path string) *os.File {
	return map[string]*os.File{"/dev/stdout": os.Stdout, "/dev/fd/1": os.Stdout, "/dev/stderr": os.Stderr, "/dev/fd/2": os.Stderr}[path]
}

// leadsTo reports whether a path names an open file. That is not known for the caller's
// descriptors, which have other numbers here, or in a home on NFS, which refuses root.
func leadsTo(path string, file *os.File) (same, known bool) {
	opened, err := file.Stat()
	if err != nil || strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/") {
		return false, false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(opened, named), !errors.Is(err, os.ErrPermission)
}

func (f reportFlags) write(r report.Report) error {
	if f.file == nil {
		return nil
	}
	text := r.JSON()
	if format := cmp.Or(f.format, strings.ToLower(strings.TrimPrefix(filepath.Ext(f.path), "."))); format == "md" || format == "markdown" {
		text = r.Markdown()
	}
	if standardStream(f.path) != nil {
		_, err := f.file.WriteString(text)
		return err
	}
	if same, known := leadsTo(f.path, f.file); known && !same { // a second open would follow the command's links
		return fmt.Errorf("the command has removed or replaced %q\n  -> name a file outside the directories that it cleans", f.path)
	}
	_ = f.file.Truncate(0) // the command may have written to it; a pipe cannot be cut
	_, err := f.file.WriteString(text)
	return errors.Join(err, f.file.Close())
}

// warnOfProxies returns the proxies of the command's environment.
func (p *Program) warnOfProxies(environment []string) []report.Proxy {
	proxies := report.Proxies(environment)
	for _, proxy := range proxies {
		p.warn([]string{proxy.Warning()})
	}
	return proxies
}

// reportJob tells what a command has missed, and returns the exit status of run.
func (p *Program) reportJob(ctx context.Context, c *client.Client, g endpoint.Generation, f reportFlags, job report.Job) (int, error) {
	req := specapi.FlowRequest{Endpoint: g.String()}
	err := c.Flows(ctx, req, func(page specapi.FlowPage) error { job.Flows = append(job.Flows, page.Flows...); return nil })
	if err != nil && (f.failOnDenial || f.file != nil || job.Learns) {
		return 0, fmt.Errorf("cannot list what was denied: %w", err)
	} else if err != nil { // the command's status counts more
		p.warn([]string{"cannot list what was denied: " + message(err)})
		return job.Status, nil
	}
	r := report.Of(job)
	if f.failOnDenial && job.Status == 0 && len(r.Denied) > 0 {
		job.Status = statusDenied
		fmt.Fprintln(p.Stderr, "mknetd: the command has succeeded, but --fail-on-denial fails the job")
	}
	fmt.Fprint(p.Stderr, r.Text())
	if err := f.write(r); err != nil {
		return 0, fmt.Errorf("--report: %w", err)
	}
	if !job.Learns {
		return job.Status, nil
	}
	for _, proxy := range job.Proxies {
		fmt.Fprintln(p.Stdout, "# warning:", proxy.Warning())
	}
	for _, port := range job.Relayed {
		if port.Direction == policy.Egress.String() {
			fmt.Fprintf(p.Stdout, "# left out: a policy opens no port of the host, so keep --allow localhost:%d\n", port.Port)
		}
	}
	return job.Status, p.suggestPolicy(ctx, c, req, suggest.Options{ChecksNames: true, Gateway: job.Gateway})
}
