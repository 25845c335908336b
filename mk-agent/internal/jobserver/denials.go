package jobserver

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"mknet/internal/job"
	"mknet/internal/job/livefile"
	"mknet/mk-agent/internal/mounts"
)

// denialsPatience is longer than the host waits for mknetd.
const denialsPatience = 15 * time.Second

// denials is the file that lists a job's denied connections. Each open asks the host. The host's own file would not
// do, because the child's kernel caches the size of a shared file.
type denials struct {
	path string
	file *livefile.File
}

func startDenials(host *job.Peer, l *localhost) (*denials, error) {
	parent := "/run"
	if !mounts.InMemory(parent) { // a lease needs a file of this kernel
		parent = "/dev"
	}
	dir, err := os.MkdirTemp(parent, "mknet-")
	if err != nil {
		return nil, err
	}
	ask := func(ctx context.Context) string {
		ctx, cancel := context.WithTimeout(ctx, denialsPatience)
		defer cancel()
		reply, err := host.Call(ctx, job.Request{Kind: job.Denials, Ports: l.refused()})
		if err != nil {
			return "mknet cannot list the denials now, because the host does not answer.\n"
		}
		return reply.Text
	}
	d := &denials{path: dir + "/denials"}
	const firstText = "mknet confines the network of this command. Open this file again to read its denials.\n"
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, errors.Join(err, os.Remove(dir))
	}
	d.file, err = livefile.Start(context.Background(), d.path, firstText, ask)
	if err != nil {
		return nil, errors.Join(err, os.Remove(dir))
	}
	return d, nil
}

func (d *denials) close() {
	d.file.Close()
	_ = os.RemoveAll(filepath.Dir(d.path)) // it is in memory
}
