// Command mknetd gives containers and child kernels their network: it makes links,
// routes and rules on the host, assigns addresses, and stores a record of each
// endpoint.
//
// usage: mknetd serve | names | child | run | endpoints | top | policy | flows | addresses | trace |
// doctor | ready | bpf | verifier-check | config | purge
//
// As netavark/mknet, it is the network plugin of podman.
//
// exit:  0 success; 1 a problem: a traced packet is dropped, doctor found a fault, a
// program costs too much, or the daemon failed; 2 wrong arguments or configuration; 3
// mknetd does not answer; 4 mknetd refused.
//
// files: /etc/mknetd/config.yaml (read), /var/lib/mknet (state, deferred DELs),
// /run/mknetd.sock, /run/netns/mk-*, /sys/fs/bpf/mknet (programs and maps for pods).
//
// capabilities: CAP_NET_ADMIN (links, routes, rules, TUN), CAP_SYS_ADMIN (enter
// namespaces), CAP_NET_RAW (iptables), CAP_KILL (stop a shim), CAP_SYS_PTRACE (open
// /proc/PID/ns/net of a runtime's processes), CAP_SETUID and CAP_SETGID (the workers for
// DHCP and DNS give up root).
package main

import (
	"context"
	"fmt"
	"os"
	"runtime"

	"mknet/mknetd/internal/cli"
	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/dhcp"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/names/dockerdns"
	"mknet/mknetd/internal/names/resolver"
	"mknet/mknetd/internal/restart"
	"mknet/mknetd/internal/run/caller"
	"mknet/mknetd/internal/run/enclosure"
	"mknet/spec/version"
)

// Keep the main thread for the main goroutine. A thread that cannot return from a
// namespace must end, but the main thread never ends.
func init() { runtime.LockOSThread() }

func main() {
	if os.Args[0] == enclosure.InitName {
		status, err := enclosure.Init(os.Args[1:])
		if err != nil {
			fmt.Fprintln(os.Stderr, "mknetd:", err)
		}
		os.Exit(status)
	}
	if containers.IsPlugin(os.Args) {
		os.Exit(containers.Plugin(os.Args[1:], os.Stdin, os.Stdout))
	}
	workers := map[string]func() error{
		dhcp.WorkerName:      func() error { return dhcp.Work(os.Stdin, os.Stdout) },
		resolver.WorkerName:  resolver.Work,
		caller.WorkerName:    caller.Work,
		dockerdns.WorkerName: dockerdns.Work,
	}
	if work := workers[os.Args[0]]; work != nil {
		if err := work(); err != nil {
			fmt.Fprintln(os.Stderr, os.Args[0]+":", err)
			os.Exit(1)
		}
		return
	}
	p := &cli.Program{Version: version.Version, Open: openDaemon, Note: restart.Note, Purge: purge, Verifier: datapath.MeasureVerifier, Stdout: os.Stdout, Stderr: os.Stderr}
	if len(os.Args) > 1 && os.Args[1] == cli.ForCaller {
		os.Exit(p.RunForCaller(context.Background(), os.Args[2:]))
	}
	os.Exit(p.Run(context.Background(), os.Args[1:]))
}
