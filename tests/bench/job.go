package main

import (
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/lab/process"
)

//go:embed job.sh
var jobFunctions string

// streamMB is the size of a stream in an emulated child. A namespace gets ten times as much.
const streamMB = 100

// benchJob measures the start of `mknetd run --child`, and the streams of a job.
func benchJob(o options) (figures report.Figures, err error) {
	cmd := exec.Command("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-o", "pipefail")
	cmd.Env = append(os.Environ(), "PATH="+o.bin+":"+os.Getenv("PATH"), "KERNEL="+o.bin+"/kernels/"+o.kernel)
	shell, err := process.StartShell("/run/bench.log", cmd)
	if err != nil {
		return nil, err
	}
	defer shell.Kill()
	// seconds keeps the first error.
	seconds := func(line string) float64 {
		begin := time.Now()
		output, status, runErr := shell.Run(line, 10*time.Minute)
		if err == nil && (runErr != nil || status != 0) {
			err = errors.Join(runErr, fmt.Errorf("%.40s: status %d: %s", line, status, output))
		}
		return time.Since(begin).Seconds()
	}
	measure := func(job string, mb float64) report.Sample {
		start := seconds(job + " true")
		in := seconds(fmt.Sprintf("head -c %.0fMB /dev/zero | %s sh -c 'exec cat > /dev/null'", mb, job))
		out := seconds(fmt.Sprintf("%s head -c %.0fMB /dev/zero | cat > /dev/null", job, mb))
		return report.Sample{"start": start, "in": mb / (in - start), "out": mb / (out - start)}
	}
	variants := []func(map[string]report.Sample){
		func(r map[string]report.Sample) { r["qemu"] = report.Sample{"start": seconds("bare_qemu")} },
		func(r map[string]report.Sample) { r["child"] = measure("in_child", streamMB) },
		func(r map[string]report.Sample) { r["namespace"] = measure("in_namespace", 10*streamMB) },
	}
	seconds(jobFunctions + "\nprepare")
	var rounds report.Rounds
	for range o.rounds {
		round := map[string]report.Sample{}
		for _, i := range rand.Perm(len(variants)) {
			variants[i](round)
		}
		if err != nil {
			return nil, err
		}
		rounds = append(rounds, round)
	}
	figures.Compare(rounds, "A job in a child", "qemu", []string{"qemu", "child", "namespace"}, []report.Column{
		{Measure: "start", Head: "true", Format: "%.2f", Unit: "s", Compare: true},
		{Measure: "in", Head: "stdin", Format: "%.0f", Unit: "MB/s"},
		{Measure: "out", Head: "stdout", Format: "%.0f", Unit: "MB/s"},
	})
	return figures, nil
}
