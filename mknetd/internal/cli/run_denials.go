package cli

import (
	"context"
	"time"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/run/enclosure"
	"mknet/mknetd/internal/run/livefile"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

const (
	denialsVariable = "MKNET_DENIALS"
	denialsPath     = "/run/mknet-denials" // in the command's own /run
	// denialsPatience is the longest wait of a reader. The next one goes on with the later records.
	denialsPatience = 10 * time.Second
)

// denials is the file in which the command of `mknetd run` reads what it has missed.
type denials struct {
	socket string // mknetd's
	next   specapi.FlowRequest
	job    report.Running
	// refusedPorts must not depend on the host's servers, or the file would be a port scanner.
	refusedPorts func() []uint16
}

// runWithDenials runs the command, and serves its file meanwhile.
func (p *Program) runWithDenials(ctx context.Context, box *enclosure.Enclosure, j *runJob, d *denials) (int, error) {
	j.command.Env = j.command.Env.With(denialsVariable, denialsPath)
	j.command.Files[denialsPath] = "mknet confines the network of this command, but cannot list its denials here.\n"
	var file *livefile.File
	box.Mounted = func(root string) {
		var err error
		file, err = livefile.Start(ctx, root+denialsPath, d.job.Text(), d.text)
		if err != nil {
			p.warn([]string{"the command cannot read its denials: " + err.Error()})
		}
	}
	status, err := box.Run(j.command, j.signals)
	if file != nil {
		file.Close()
	}
	return status, err
}

func (d *denials) text(ctx context.Context) string {
	d.job.RefusedPorts = d.refusedPorts()
	if err := d.fetch(ctx); err != nil {
		return d.job.Text() + "\nThe latest denials may be missing, because mknetd does not answer now.\n"
	}
	return d.job.Text()
}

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
		d.job.Add(page.Flows)
		d.next.After = page.Next
		return nil
	})
}
