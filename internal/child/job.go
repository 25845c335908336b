package child

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/internal/child/terminal"
	"mknet/internal/job"
	"mknet/internal/linux/unixfd"
)

// Job is a command that we send to the child.
type Job struct {
	*job.Host
	terminal *terminal.Terminal
	resizing sync.WaitGroup
}

// NewJob prepares a job with our own standard streams. denials makes the text of $MKNET_DENIALS. Close the Job.
func NewJob(c *job.Command, stdout *os.File, denials func(context.Context, []uint16) string) *Job {
	owner := os.Getpid()
	if IsSupervisor() {
		owner = frontPID
	}
	c.Denials = true
	t := terminal.Attach(c, stdout, owner)
	host := job.NewHost(job.Config{
		Command: c,
		Stdin:   t.Input(),
		Stdout:  stdout,
		Stderr:  os.Stderr,
		Denials: denials,
		Exited:  t.RestoreSignalKeys,
	})
	j := &Job{Host: host, terminal: t}
	j.resizing.Go(func() { t.FollowSize(host) })
	return j
}

// NewPipedJob prepares a job that talks to this process, and leaves the user's terminal alone. Close the Job.
func NewPipedJob(c *job.Command, stdio io.ReadWriter, stderr io.Writer) *Job {
	host := job.NewHost(job.Config{
		Command: c,
		Stdin:   stdio,
		Stdout:  stdio,
		Stderr:  stderr,
	})
	return &Job{Host: host, terminal: &terminal.Terminal{}}
}

// Close ends the job's streams, and with them each call that waits for the child.
func (j *Job) Close() {
	j.Host.Close()
	j.resizing.Wait()
}

// RefusedPorts returns the closed ports that the job has tried on its localhost. Call it after Close.
func (j *Job) RefusedPorts() []uint16 {
	result, _ := j.Result() // a job that is lost has told none
	return result.RefusedPorts
}

// linkToShims makes the socket by which each shim of a boot reaches host. So a job outlives its shim.
func linkToShims(host *job.Host) (forShims *os.File, stop func(), _ error) {
	forShims, ours, err := unixfd.SocketPair(unix.SOCK_SEQPACKET, "job")
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	defer ours.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, nil, errors.Join(err, forShims.Close())
	}
	ctx, cancel := context.WithCancel(context.Background())
	var forwarding sync.WaitGroup
	// The socket cannot fail while we hold both ends, and host reports a broken frame itself.
	forwarding.Go(func() { _ = job.Forward(ctx, job.NewSocketLink(conn), host) })
	forwarding.Go(func() {
		for errors.Is(job.Forward(ctx, host, job.NewSocketLink(conn)), job.ErrProtocol) {
			continue // the shim must not wait for us
		}
	})
	return forShims, func() {
		cancel()
		forwarding.Wait()
		conn.Close()
		forShims.Close()
	}, nil
}
