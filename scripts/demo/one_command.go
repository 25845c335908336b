package main

import "fmt"

// bootNamespaceScript is the demo's launcher. Where QEMU would boot a kernel, it starts mk-agent
// in new namespaces, with a private /etc and /run/mk-agent.
const bootNamespaceScript = `#!/bin/bash
exec unshare --net --mount bash -ec '
mount -t tmpfs tmpfs /mnt && mkdir /mnt/up /mnt/work && echo "$0" >/mnt/cmdline
mount -t overlay overlay -o lowerdir=/etc,upperdir=/mnt/up,workdir=/mnt/work /etc && rm -f /etc/resolv.conf
exec mk-agent run --cmdline /mnt/cmdline --state-dir /mnt/state --log-level error -- "$@"' "$@"
`

// oneCommand shows a child's whole life under mknetd child run.
func (d *demo) oneCommand() {
	host := d.primary
	d.do(host, "mkdir -p /run/bin && PATH=$PATH:/run/bin && cat >/run/bin/boot-child <<'END'\n"+bootNamespaceScript+"END")
	d.do(host, "chmod +x /run/bin/boot-child")
	d.start(host, "names", "mknetd names")
	d.await(host, "grep resolving /run/log/names")

	d.chapter("2. One command boots a child that may reach one name, and cleans up. A namespace plays QEMU here;")
	fmt.Fprintln(d.out, "   `make twokernel` boots real kernels.")
	const notResolved = 6 // curl(1)
	d.step("child run", host,
		"mknetd child run web --agent unix:///run/web.sock --allow "+site+":80 -- \\\n"+
			"        boot-child '{cmdline}' curl -sS "+site+"/cgi-bin/hello "+otherSite,
		expect{
			status: notResolved,
			has:    []string{"child web is online", "hello, " + hostAddr, "mknetd: denied", "--allow " + otherSite},
		})
	d.do(host, "kill $names; wait $names; ! mknetd endpoints | grep web")
}
