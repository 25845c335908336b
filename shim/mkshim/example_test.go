package mkshim_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"mknet/shim/mkshim"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// Carry a child until its endpoint is gone, however long mknetd is away.
// shim/examples/runtime is a whole program, which also makes the endpoint and the token.
func ExampleRun() {
	var last mkshim.Status
	config := mkshim.Config{
		Endpoint:  api.Selector{NetnsPath: "/run/netns/vm-web"},
		Sandbox:   endpoint.Sandbox{ID: "web", Generation: "boot-1"},
		Agent:     "vsock://3:1023",
		TokenFile: "/run/vms/web/token",
		OnStatus:  func(s mkshim.Status) { last = s },
	}
	for {
		err := mkshim.Run(context.Background(), config)
		switch {
		case last.Offline.Cause == "gone":
			return
		case errors.Is(err, client.ErrUnreachable):
			log.Println("waiting for mknetd:", err)
		default:
			log.Fatal(err)
		}
	}
}

// Run a command in a child that has booted with mk-agent.jobs=1.
func ExampleJob() {
	job := &mkshim.Job{Args: []string{"wc", "-l"}, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	err := mkshim.Run(context.Background(), mkshim.Config{
		Endpoint:  api.Selector{NetnsPath: "/run/netns/vm-batch"},
		Sandbox:   endpoint.Sandbox{ID: "batch", Generation: "boot-1"},
		Agent:     "vsock://4:1023",
		TokenFile: "/run/vms/batch/token",
		Job:       job,
	})
	job.Close()
	if mkshim.ExitCode(err) != mkshim.ExitCommandEnded {
		log.Fatal(err)
	}
	status, err := job.Wait()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("wc has exited with status", status)
}

// Run refuses an incomplete Config before it calls mknetd or the agent.
func ExampleExitCode() {
	err := mkshim.Run(context.Background(), mkshim.Config{
		Sandbox: endpoint.Sandbox{ID: "web", Generation: "boot-1"},
		Agent:   "unix:///run/web.sock",
	})
	fmt.Println(mkshim.ExitCode(err), err)
	// Output: 2 Endpoint: set its Generation, its Attachment or its NetnsPath
}
