package shim

import (
	"bytes"
	"io"
	"strings"
	"syscall"
	"testing"

	"mknet/shim/mkshim"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func testJobOfARuntime(t *testing.T, n *node.Node) {
	n.Run(t, "it outlasts a call of Run", func(t *testing.T) {
		g := newGuest(t, n, "job")
		g.boot(t, "--jobs")
		input, typed := io.Pipe()
		defer typed.Close()
		output, printed := io.Pipe()
		var errs bytes.Buffer
		job := &mkshim.Job{
			Args:   []string{"sh", "-c", `trap 'echo $WORD >&2; exit 7' TERM; head -n 2; while :; do sleep 0.1; done`},
			Env:    []string{"WORD=term"},
			Stdin:  input,
			Stdout: printed,
			Stderr: &errs,
		}
		defer job.Close()
		withJob := func(c *mkshim.Config) { c.Job = job }

		first := g.embed(t, withJob)
		_, err := io.WriteString(typed, "one\n")
		netlab.Must(t, err)
		first.cancel()
		first.mustEnd(t, 0)
		_, err = io.WriteString(typed, "two\n")
		netlab.Must(t, err)
		second := g.embed(t, withJob)
		lines := make([]byte, len("one\ntwo\n"))
		_, err = io.ReadFull(output, lines)
		netlab.Must(t, err)
		netlab.Must(t, job.Signal(t.Context(), syscall.SIGTERM))

		second.mustEnd(t, mkshim.ExitCommandEnded)
		status, err := job.Wait()
		if status != 7 || err != nil || string(lines) != "one\ntwo\n" || errs.String() != "term\n" {
			t.Errorf("status %d, %v, output %q, errors %q", status, err, lines, &errs)
		}
	})
	n.Run(t, "an agent that takes none", func(t *testing.T) {
		g := newGuest(t, n, "none")
		g.boot(t)
		job := &mkshim.Job{Args: []string{"true"}}
		defer job.Close()
		g.embed(t, func(c *mkshim.Config) { c.Job = job })
		if _, err := job.Wait(); err == nil || !strings.Contains(err.Error(), "takes no job") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
