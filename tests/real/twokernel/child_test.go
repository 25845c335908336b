//go:build twokernel

package twokernel

import (
	"regexp"
	"strings"

	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
)

// page has the blocks of docs/child-kernels.md that need a real kernel.
type page struct {
	pack, run, fetch                            string // Start your own launcher
	boot, command, ownInit, initLines, appended string // Boot an image

	qemu string // the lines of run that define the array for later blocks; boot begins with them
}

// page reads the blocks, with the changes that this host needs.
func (h *host) page() page {
	h.t.Helper()
	var p page
	for section, blocks := range map[string][]*string{
		"Start your own launcher": {&p.pack, &p.run, &p.fetch},
		"Boot an image":           {&p.boot, &p.command, &p.ownInit, &p.initLines, &p.appended},
	} {
		texts := docs.NotRun(h.t, "../../../docs/child-kernels.md", section)
		if len(texts) != len(blocks) {
			h.t.Fatalf("%q has %d blocks, and the tests run %d", section, len(texts), len(blocks))
		}
		for i, text := range texts {
			*blocks[i] = strings.NewReplacer(h.changes...).Replace(text)
		}
	}
	p.qemu = regexp.MustCompile(`(?ms)^qemu=\(.*?\)\n`).FindString(p.run)
	if p.qemu == "" {
		h.t.Fatalf("the page defines no array qemu in:\n%s", p.run)
	}
	p.boot = p.qemu + p.boot
	return p
}

// edit replaces a text that the script must have.
func (h *host) edit(script, old, replacement string) string {
	h.t.Helper()
	if !strings.Contains(script, old) {
		h.t.Fatalf("the page has no %q in:\n%s", old, script)
	}
	return strings.ReplaceAll(script, old, replacement)
}

// start runs a script that ends in `mknetd child run` as a job, as in a terminal of its own.
func (h *host) start(script string) {
	h.t.Helper()
	h.write("job.sh", script)
	h.do("set -m; bash -e job.sh < /dev/null &> child.log & run=$!; set +m")
}

// wait waits for the end of the job, and checks its status, its output, and that it leaves nothing.
func (h *host) wait(status int, words ...string) {
	h.t.Helper()
	if _, got := h.try("wait $run"); got != status {
		h.t.Errorf("child run has ended with status %d, want %d", got, status)
	}
	h.do("unset run; cat child.log", words...)
	h.nothingIsLeft()
}

func (h *host) nothingIsLeft() {
	h.t.Helper()
	state := h.do(`mknetd endpoints; ip -o link; ip route; iptables-save; cat /proc/net/tcp; ls /run/netns
ls /run/mk-shim 2> /dev/null; cat /proc/[0-9]*/cmdline 2> /dev/null | tr '\0' ' '; true`)
	// 1F90 is port 8080, and 0A a listener.
	traces := regexp.MustCompile(`\bweb\b|mkv[0-9a-f]{11}|MK-[0-9a-fA-F]{8}|:1F90 0+:0000 0A|\.sock\b|qemu|mk-shim run`)
	if trace := traces.FindString(state); trace != "" {
		h.t.Errorf("%q is left:\n%s", trace, state)
	}
}

// server is a workload that lets the test run commands in the child, through the published port.
const server = `#!/bin/busybox sh
busybox httpd -f -h /app
exit 7`

const serverCGI = `#!/bin/busybox sh
printf 'Content-Type: text/plain\n\n'
eval "$(busybox cat)" 2>&1`

// writeServer puts the workload below a directory.
func (h *host) writeServer(root string) {
	h.t.Helper()
	h.write(root+"/app/server", server)
	h.write(root+"/app/cgi-bin/sh", serverCGI)
	h.do(netlab.CopyBusybox(root))
}

// inChild returns a command of the host that runs a script in the child.
func inChild(script string) string {
	return "curl -sS --max-time 20 --data-binary '" + script + "' http://localhost:8080/cgi-bin/sh"
}

// awaitServer returns once the workload answers.
func (h *host) awaitServer() {
	h.t.Helper()
	h.await(inChild("echo ready"), "ready")
}

// obeysItsList checks the child's DNS and both kinds of names.
func (h *host) obeysItsList() {
	h.t.Helper()
	h.do(inChild("wget -qO- http://example.org"), "the page of the site")
	h.do(inChild("wget -qO- http://example.com/denied"), "bad address")
	h.do("! grep example.com dns.log && ! grep denied web.log")
}

// survivesItsShim kills the shim. The next one needs the token that has replaced the command line's.
func (h *host) survivesItsShim() {
	h.t.Helper()
	h.do("kill -KILL $(busybox pidof mk-shim)")
	h.await("cat child.log", "gets a new mk-shim")
	h.awaitServer()
	h.obeysItsList()
}

// endServer makes the workload end with status 7.
func (h *host) endServer() {
	h.t.Helper()
	h.try(inChild("kill $(ps -o pid,args | awk \"/[h]ttpd -f/ { print \\$1 }\")")) // the reply may not come
}
