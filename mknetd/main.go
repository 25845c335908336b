// Command mknetd gives child kernels, micro-VMs and containers their network: it makes links, routes and rules on
// the host, assigns addresses, and stores a record of each endpoint.
//
// `mknetd --help` lists the commands, and each command's help has its exit statuses. docs/reference.md lists the
// files, and deploy/mknetd.service the capabilities. To read the code, begin with internal/daemon.
package main

import (
	"os"
	"runtime"

	"mknet/mknetd/internal/commands/cli"
)

// Keep the main thread for the main goroutine. A thread that cannot return from a
// namespace must end, but the main thread never ends.
func init() { runtime.LockOSThread() }

func main() { os.Exit(cli.Main(os.Args)) }
