package run

import (
	"os"

	"mknet/internal/job/exitstatus"
	"mknet/internal/linux/loopback"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/spec/endpoint"
)

// job has what `run` and `child run` share. It lives in root's process.
type job struct {
	subcmd.Output
	*jobFlags
	open opener

	allowed    jobPolicy
	ports      []loopback.Port
	socket     string            // mknetd's
	reportFile *os.File          // nil without --report
	endpoint   endpoint.Endpoint // zero until mknetd has created it
	deleted    bool
}

// readLists finds out what the workload may reach.
func (j *job) readLists() (err error) {
	j.allowed, err = j.lists.read(j.open, j.publish)
	if err != nil {
		return err
	}
	j.ports, err = j.relayedPorts(j.allowed.rights.Ports.Localhost)
	return err
}

// workloadOutput leaves standard output to the policy of --learn.
func (j *job) workloadOutput() *os.File {
	if j.lists.learn {
		return os.Stderr
	}
	return os.Stdout
}

// exit converts the end of a job into the error that cobra passes on.
func exit(status int, err error) error {
	if err != nil {
		status = exitstatus.Failed
	}
	return subcmd.Exit(status, err)
}
