// Package check is `mknetd child check`: it proves a host and its launcher on real children.
//
// The check is an ordinary runtime. It gets its endpoints from mk-cni (attachment.go), and boots children on them with
// package child (boot.go). Each child runs mk-agent's probe, which only echoes and sends packets, so every verdict is
// formed on the host. steps.go lists the verdicts in their order.
//
// No packet can leave the host: the host's sockets are bound to an endpoint's link, and the endpoints' policy allows
// only the children's pool. The check signals no process but its own shims.
package check

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"mknet/internal/child"
	"mknet/internal/child/probe"
	"mknet/internal/job"
	"mknet/internal/wakeup"
	"mknet/spec/api"
	"mknet/spec/client"
)

// Config describes a check.
type Config struct {
	Client   *client.Client
	Socket   string     // mknetd's
	CNI      string     // path of mk-cni
	Shim     string     // path of mk-shim
	Launcher []string   // its command, for the report
	Link     child.Link // of each machine
	// NewMachine prepares one boot with the job ProbeArgs. The machine's own messages go to the writer.
	NewMachine func(context.Context, *child.Reaper, io.Writer) (child.Machine, *job.Command, error)

	BootTimeout  time.Duration // 0 is no limit
	StepTimeout  time.Duration
	TransferTime time.Duration

	Screen io.Writer // gets each verdict at once
	Report File      // may be nil
}

// ProbeArgs is the job of each child. The agent forks a job, so this path is the agent's program on any root.
var ProbeArgs = []string{"/proc/self/exe", probe.Command}

// NewName returns a name for a child that no other endpoint has.
func NewName() string { return "check-" + strings.ToLower(rand.Text()[:8]) }

// checker has the state that one step leaves to the next.
type checker struct {
	Config
	result Result
	log    *log

	host   probe.Kernel
	daemon api.DaemonConfig

	attachments   []*attachment // all, also deleted ones
	first, second *attachment   // of this round; the children boot on the first
	child         *boot         // the latest one; nil before the first

	counters    counterHistory
	inventory   *inventory
	descriptors *descriptors
}

// Run plays all steps, and removes its children and endpoints. If ctx ends, the remaining steps do not run. An error
// means that the output or the cleanup has failed; the Result is complete even then.
func Run(ctx context.Context, cfg Config) (Result, error) {
	c := &checker{Config: cfg, log: newLog(cfg.Screen, cfg.Report)}
	c.result.Versions = map[string]string{}
	c.log.header(cfg.Launcher)
	c.findVersions(ctx)
	chosen := c.chooseSteps()
	for _, s := range chosen {
		verdict := c.play(ctx, s)
		c.result.Steps = append(c.result.Steps, verdict)
		c.log.verdict(verdict)
	}
	if ctx.Err() != nil {
		c.log.print("", "cleaning up; a child that hangs can take a minute to stop")
	}
	_ = c.log.begin("cleanup") // close reports that error
	err := c.cleanUp(context.WithoutCancel(ctx))
	c.result.Passed = err == nil && c.result.count(Passed) == len(chosen)
	c.log.summary(c.result, err)
	err = errors.Join(err, c.log.close())
	if err != nil {
		c.result.Passed = false
	}
	return c.result, err
}

// play runs one step, unless something stands in its way.
func (c *checker) play(ctx context.Context, s step) Step {
	result := Step{
		Name:    s.name,
		Title:   s.title,
		Verdict: NotRun,
		Detail:  c.obstacle(ctx, s),
	}
	if result.Detail != "" {
		return result
	}
	if err := c.log.begin(s.name); err != nil {
		result.Detail = "the output has failed"
		return result
	}
	began := time.Now()
	stopFollowing := c.log.followKernel()
	err := s.run(c, ctx)
	stopFollowing()
	c.sampleCounters(ctx)
	result.Seconds = time.Since(began).Round(time.Millisecond).Seconds()
	switch {
	case ctx.Err() != nil:
		result.Detail = interrupted
	case err != nil && c.daemonHasEnded():
		result.Verdict = Failed
		result.Detail = daemonEnded + "\n" + printable(err.Error())
	case errors.Is(err, errNoChild):
		result.Detail = errNoChild.Error()
	case err != nil:
		result.Verdict = Failed
		result.Detail = printable(strings.TrimSpace(err.Error() + "\n" + c.log.takeMessages()))
	default:
		result.Verdict = Passed
	}
	return result
}

// Reasons why no further step runs.
const (
	interrupted = "the check was interrupted"
	daemonEnded = "mknetd has stopped or restarted"
)

// obstacle returns the reason why a step cannot run, or "".
func (c *checker) obstacle(ctx context.Context, s step) string {
	if ctx.Err() != nil {
		return interrupted
	}
	if c.daemonHasEnded() {
		return daemonEnded
	}
	for _, earlier := range c.result.Steps {
		if earlier.Verdict != Passed && slices.Contains(strings.Fields(s.needs), earlier.Name) {
			return "it needs the step " + earlier.Name
		}
	}
	return ""
}

// note tells the user of a fact that limits a verdict, once.
func (c *checker) note(text string) {
	if slices.Contains(c.result.Notes, printable(text)) {
		return
	}
	c.result.Notes = append(c.result.Notes, printable(text))
	c.log.print("note     ", text)
}

// limit returns a context that ends after the time of a step, plus extra.
func (c *checker) limit(ctx context.Context, extra time.Duration) (context.Context, context.CancelFunc) {
	cause := fmt.Errorf("timed out after %s (--step-timeout)", c.StepTimeout+extra)
	return context.WithTimeoutCause(ctx, c.StepTimeout+extra, cause)
}

// errNoChild keeps a step from running, because an earlier step has failed with the child's end.
var errNoChild = errors.New("the child has ended in an earlier step")

// withChild calls f with a limited context that also ends with the running child.
func (c *checker) withChild(ctx context.Context, extra time.Duration, f func(context.Context) error) error {
	b := c.child
	if b.lost {
		return errNoChild
	}
	ctx, release := c.limit(ctx, extra)
	defer release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(b.life, func() { cancel(context.Cause(b.life)) })()
	err := f(ctx)
	switch {
	case err != nil && b.life.Err() != nil:
		b.lost = true
		return context.Cause(b.life)
	case errors.Is(err, errNoReply):
		b.lost = true
		return errors.Join(err, b.stop())
	}
	return err
}

// cleanUp removes the child and the endpoints that the steps have left.
func (c *checker) cleanUp(ctx context.Context) error {
	errs := []error{c.child.stop()}
	for _, a := range c.attachments {
		errs = append(errs, a.close(ctx))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("clean up: %s", printable(err.Error()))
	}
	return nil
}

// eventually repeats f until it succeeds. If ctx ends first, it returns the last complaint of f.
func eventually(ctx context.Context, f func() error) error {
	const pause = 100 * time.Millisecond
	err := f()
	for err != nil && wakeup.Sleep(ctx, pause) {
		next := f()
		if next == nil || ctx.Err() == nil { // else it only tells of the end of ctx
			err = next
		}
	}
	return err
}
