package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/run/exitstatus"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// noReport stands in the file until the report replaces it. It is no JSON, because a script would
// find no denials in an empty file or in an object without them.
const noReport = "No report: the command still runs, or mknetd has failed or was killed.\n"

// reportFlags say what `mknetd run` does with the records of its command.
type reportFlags struct {
	path, format string
	failOnDenial bool
	file         *os.File
	open         opener
}

func (f *reportFlags) register(flags *pflag.FlagSet) {
	flags.BoolVar(&f.failOnDenial, "fail-on-denial", false, "end with status 123 if the command succeeds, but something was denied")
	flags.StringVar(&f.path, "report", "", "write what was allowed and denied to this `FILE`")
	flags.StringVar(&f.format, "report-format", "", "json or markdown (default: markdown if FILE ends with .md, else json)")
}

// create opens the report before the command starts, so that a wrong path costs no job.
func (f *reportFlags) create(open opener, lists []string) (err error) {
	f.open = open
	f.format = strings.ToLower(f.format)
	switch {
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
	if slices.ContainsFunc(lists, func(list string) bool { same, _ := leadsTo(open, list, f.file); return same }) {
		return fmt.Errorf("--report %q: would overwrite the file of -f or --learn-into", f.path)
	}
	if emptied := f.empty(); !emptied {
		return nil
	}
	if _, err := f.file.WriteString(noReport); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	return nil
}

// standardStream returns nil for other paths. If such a stream goes to a log file, opening it
// again would overwrite that log.
func standardStream(path string) *os.File {
	return map[string]*os.File{"/dev/stdout": os.Stdout, "/dev/fd/1": os.Stdout, "/dev/stderr": os.Stderr, "/dev/fd/2": os.Stderr}[path]
}

// leadsTo reports whether a path names an open file. That is not known for the caller's
// descriptors, or if the user cannot look.
func leadsTo(open opener, path string, file *os.File) (same, known bool) {
	opened, err := file.Stat()
	if err != nil || strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/") {
		return false, false
	}
	place, err := open(path, unix.O_PATH)
	if err != nil {
		return false, errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
	}
	defer place.Close()
	named, err := place.Stat()
	return err == nil && os.SameFile(opened, named), err == nil
}

// empty returns false for a pipe or a device, which cannot be cut.
func (f reportFlags) empty() bool {
	if err := f.file.Truncate(0); err != nil {
		return false
	}
	_, err := f.file.Seek(0, io.SeekStart)
	return err == nil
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
	if same, known := leadsTo(f.open, f.path, f.file); known && !same { // a second open would follow the command's links
		return fmt.Errorf("the command has removed or replaced %q\n  -> name a file outside the directories that it cleans", f.path)
	}
	f.empty()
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
	flows, err := allFlows(ctx, c, specapi.FlowRequest{Endpoint: g.String()})
	job.Flows = flows
	if err != nil && (f.failOnDenial || f.file != nil || job.Learns) {
		return 0, fmt.Errorf("cannot list what was denied: %w", err)
	} else if err != nil { // the command's status counts more
		p.warn([]string{"cannot list what was denied: " + message(err)})
		return job.Status, nil
	}
	r := report.Of(job)
	if f.failOnDenial && job.Status == 0 && len(r.Denied) > 0 {
		job.Status = exitstatus.Denied
		fmt.Fprintln(p.Stderr, "mknetd: the command has succeeded, but --fail-on-denial fails the job")
	}
	fmt.Fprint(p.Stderr, r.Text())
	// If one of the two files fails, the user still gets the other.
	err = f.write(r)
	if err != nil {
		err = fmt.Errorf("--report: %w", err)
	}
	if job.LearnInto != nil {
		err = errors.Join(err, p.addLearned(f.open, job))
	} else if job.Learns {
		err = errors.Join(err, p.printLearned(ctx, c, job))
	}
	return job.Status, err
}
