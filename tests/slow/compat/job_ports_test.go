//go:build compat

package compat

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/jobs"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The receiver of a reset keeps the bytes before it. So release 0.7 loses them only in the direction towards itself.
func TestPortsOfAJobWithRelease07(t *testing.T) {
	n := node.New(t)
	n.StartNames(t)
	old := programs(t, "616c9063")
	netlab.Must(t, netlab.EmptyDirectory("/var/lib/project", 0o755))
	others := slices.DeleteFunc(jobs.Table(0), func(j jobs.Job) bool {
		return !strings.Contains(j.Script, "-p 600")
	})
	if len(others) == 0 {
		t.Fatal("the table has no jobs with published ports")
	}
	for _, mix := range []struct {
		name, host, agent string
		jobs              []jobs.Job
	}{
		{"older agent", n.Daemon, old.Agent, []jobs.Job{jobs.TCP("client_resets"), jobs.PausedChild}},
		{"older host", old.Daemon, n.Agent, []jobs.Job{jobs.TCP("early_reply", "server_resets")}},
	} {
		for _, job := range slices.Concat(mix.jobs, others) {
			n.Run(t, mix.name+"/"+job.Name, func(t *testing.T) {
				playJob(t, job, "HOST="+mix.host, "AGENT="+mix.agent, "DAEMON="+n.Daemon, "CONFIG="+n.Config)
			})
		}
	}
}

// jobCommands are the two commands of package jobs, with a namespace as the child.
var jobCommands = map[string]string{
	"mknetd": `exec $DAEMON "$@" --config $CONFIG`,
	"job": jobs.ExecWords + `exec $HOST child run web --config $CONFIG -u 65534 -w "$PWD" "${flags[@]}" \
	--agent unix://$VM/agent.sock --exec "$command" -- unshare --net bash -c '
	echo "$0" > $VM/cmdline; echo $$ > $VM/agent.pid
	exec $AGENT run --cmdline $VM/cmdline --state-dir $VM/state --resolv-conf none' '{cmdline}'`,
}

func playJob(t *testing.T, job jobs.Job, env ...string) {
	vm, err := os.MkdirTemp("/var/lib/project", "")
	netlab.Must(t, err)
	for name, script := range jobCommands {
		netlab.Must(t, os.WriteFile(vm+"/"+name, []byte("#!/bin/bash\n"+script), 0o755))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*node.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", "mkdir -m 777 $VM.work; cd $VM.work\n"+jobs.Prelude+job.Script)
	cmd.Env = slices.Concat(os.Environ(), env, []string{"VM=" + vm, "PATH=" + vm + ":" + os.Getenv("PATH")})
	cmd.WaitDelay = node.Patience
	output, _ := cmd.CombinedOutput()
	if got := strings.Trim(string(output), "\n"); got != job.Want {
		t.Errorf("got\n%s\nwant\n%s", got, job.Want)
	}
}
