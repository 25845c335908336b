package run

import (
	"context"
	"slices"
	"time"

	"mknet/internal/job/livefile"
	"mknet/internal/linux/loopback"
	"mknet/internal/sandbox"
	"mknet/mknetd/internal/commands/run/jobports"
	"mknet/mknetd/internal/commands/run/report"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

const (
	denialsPath = "/run/mknet-denials" // in the command's own /run
	// denialsPatience is the longest wait of a reader. The next one goes on with the later records.
	denialsPatience = 10 * time.Second
)

// denials is the file that lists a command's denied connections.
type denials struct {
	socket string // mknetd's
	next   specapi.FlowRequest
	soFar  report.Running
	files  string // see fileBounds
	ports  func() specapi.LocalPorts
}

func (j *job) newDenials(outcome report.Job, c *sandbox.Command, ports func() specapi.LocalPorts) *denials {
	return &denials{
		socket: j.socket,
		next:   j.flowRequest(),
		soFar:  report.Running{Job: outcome},
		files:  fileBounds(c),
		ports:  ports,
	}
}

// runWithDenials runs the command, and serves its file meanwhile.
func (j *runJob) runWithDenials(
	ctx context.Context, box *sandbox.Sandbox, d *denials, refusedPorts func() []uint16,
) (int, error) {
	var file *livefile.File
	box.Mounted = func(root string) {
		var err error
		file, err = livefile.Start(ctx, root+denialsPath, d.knownText(), func(ctx context.Context) string {
			return d.text(ctx, refusedPorts())
		})
		if err != nil {
			j.Warn("the command cannot read its denials: " + err.Error())
		}
	}
	status, err := box.Run(j.signals)
	if file != nil {
		file.Close()
	}
	return status, err
}

// text takes ports that do not depend on the host's servers, or the file would be a port scanner.
func (d *denials) text(ctx context.Context, refusedPorts []uint16) string {
	d.soFar.RefusedPorts = refusedPorts
	if err := d.fetch(ctx); err != nil {
		return d.knownText() + "\nThe latest denials may be missing, because mknetd does not answer now.\n"
	}
	return d.knownText()
}

func (d *denials) knownText() string { return d.soFar.Text() + d.files + portBounds(d.ports()) }

// fetch reads the new records. Their position stays valid if mknetd restarts.
func (d *denials) fetch(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, denialsPatience)
	defer cancel()
	c, err := client.New("unix://" + d.socket)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Flows(ctx, d.next, func(page specapi.FlowPage) error {
		d.soFar.Add(page.Flows)
		d.next.After = page.Next
		return nil
	})
}

// portsToAdvise returns the refused ports at which the host has a server. If it has none, the
// other ports may still explain a failure, but no list should learn them.
func portsToAdvise(refused []uint16, outcome report.Job) []uint16 {
	if len(refused) == 0 {
		return nil
	}
	servers, _ := jobports.Servers(loopback.Here) // without them, only a failed job gets the hint
	served := slices.DeleteFunc(servers, func(port uint16) bool { return !slices.Contains(refused, port) })
	if len(served) == 0 && outcome.Status != 0 && !outcome.Learns {
		return refused[:1]
	}
	return served
}
