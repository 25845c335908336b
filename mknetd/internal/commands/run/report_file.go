package run

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/commands/run/report"
)

// noReport stands in the file until the report replaces it. It is no JSON, because a script would
// find no denials in an empty file or in an object without them.
const noReport = "No report: the command still runs, or mknetd has failed or was killed.\n"

// reportFlags say what a job does with its flow records.
type reportFlags struct {
	path, format string
	failOnDenial bool
}

func (f *reportFlags) register(flags *pflag.FlagSet) {
	flags.BoolVar(&f.failOnDenial, "fail-on-denial", false,
		"exit with status 123 if the job succeeds, but something was denied")
	flags.StringVar(&f.path, "report", "", "write what was allowed and denied to this `FILE`")
	flags.StringVar(&f.format, "report-format", "",
		"json or markdown (default: markdown if FILE ends with .md, else json)")
}

func (f reportFlags) check() error {
	switch {
	case !slices.Contains([]string{"", "json", "markdown", "md"}, strings.ToLower(f.format)):
		return errors.New("--report-format must be json or markdown")
	case f.path == "-":
		return errors.New("--report -: standard output is the command's, so name a file")
	case f.path == "" && f.format != "":
		return errors.New("--report-format needs --report FILE")
	}
	return nil
}

func (f reportFlags) render(r report.Report) string {
	extension := strings.TrimPrefix(filepath.Ext(f.path), ".")
	format := strings.ToLower(cmp.Or(f.format, extension))
	if format == "md" || format == "markdown" {
		return r.Markdown()
	}
	return r.JSON()
}

// openReport runs before the workload starts, so that a wrong path costs no job.
func (j *job) openReport() (err error) {
	if err := j.report.check(); err != nil {
		return err
	}
	path := j.report.path
	j.reportFile = standardStream(path)
	if path == "" || j.reportFile != nil {
		return nil
	}
	err = j.Shutdown.Await(func() (err error) { // a named pipe opens only when it has a reader
		j.reportFile, err = j.open(path, os.O_WRONLY|os.O_CREATE)
		return err
	})
	if err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	for _, list := range j.lists.listFiles() {
		if same, _ := j.open.leadsTo(list, j.reportFile); same {
			return fmt.Errorf("--report %q: would overwrite the file of -f or --learn-into", path)
		}
	}
	if err := truncate(j.reportFile); err != nil {
		return nil // a pipe or a device gets only the report
	}
	if _, err := j.reportFile.WriteString(noReport); err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	return nil
}

func (j *job) writeReport(r report.Report) error {
	if j.reportFile == nil {
		return nil
	}
	path := j.report.path
	text := j.report.render(r)
	if standardStream(path) != nil {
		return j.writeResult(j.reportFile, text)
	}
	// A second open would follow the command's symbolic links.
	if same, known := j.open.leadsTo(path, j.reportFile); known && !same {
		return fmt.Errorf("the command has removed or replaced %q\n  -> name a file outside the directories that it cleans", path)
	}
	_ = truncate(j.reportFile) // fails for a pipe or a device
	err := j.writeResult(j.reportFile, text)
	return errors.Join(err, j.reportFile.Close())
}

func truncate(file *os.File) error {
	if err := file.Truncate(0); err != nil {
		return err
	}
	_, err := file.Seek(0, io.SeekStart)
	return err
}
