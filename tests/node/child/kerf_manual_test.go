package child

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// manualFiles makes a module, and an image with two traits of nginx: it writes to its root, and without
// "daemon off;" its first process exits at once.
var manualFiles = `printf '.section .modinfo\n.asciz "vermagic=%s SMP"\n' "$(uname -r)" | as -o daxfs.ko
root=images/nginx:latest
` + netlab.CopyBusybox("$root") + `
mkdir -p $root/usr/sbin $root/var/cache
cat >$root/usr/sbin/nginx <<'END'
#!/bin/busybox sh
[ "$2" = "daemon off;" ] && echo Welcome >/var/cache/index.html && exec busybox httpd -f -h /var/cache
END
chmod +x $root/usr/sbin/nginx`

func TestKerfExamplesServeAPage(t *testing.T) {
	suite.Slow(t)
	n := node.New(t)
	n.StartNames(t)
	// The manual's first example makes the instance, and tests/node/check runs it.
	t.Run("vsock", func(t *testing.T) { runKerfExamples(t, newKerfHost(t, n, kerf.Since(t, kerf.MK5))) })
	t.Run("NIC", func(t *testing.T) { runKerfExamples(t, newKerfHost(t, n, kerf.Since(t, kerf.MK7)), withNIC) })
}

func runKerfExamples(t *testing.T, h *kerfHost, options ...string) {
	h.shell(t, manualFiles)
	h.Create(t, "web", options...)
	manual, err := os.ReadFile("../../../docs/multikernel.md")
	netlab.Must(t, err)
	examples := regexp.MustCompile("```sh\n([^`]*child run [^`]*--kerf[^`]*)```").FindAllSubmatch(manual, -1)
	pages := []struct{ path, words string }{{"/resolv.conf", "nameserver"}, {"/", "Welcome"}}
	if len(examples) != len(pages) {
		t.Fatalf("the manual has %d examples, want %d", len(examples), len(pages))
	}
	forTheLab := strings.NewReplacer(
		"insmod ", "test -f ",
		"/boot/", kerf.Dir+"/",
		"mknetd child run", "exec mknetd child run --config "+h.node.Config,
	)
	for i, page := range pages {
		r := &kerfRun{vm: newVM(t, h.node, "web"), host: h}
		r.startCommand(h.Shell(forTheLab.Replace(string(examples[i][1]))))
		var body string
		netlab.Await(t, r.Process, node.Patience, func() (err error) {
			body, err = netlab.Try("busybox", "wget", "-Yoff", "-qO-", "http://127.0.0.1:8080"+page.path)
			return err
		})
		netlab.Contains(t, body, page.words)
		r.instance = h.Instance("web")
		r.interrupt()
		r.leftAfterJobs(i + 1)
	}
}
