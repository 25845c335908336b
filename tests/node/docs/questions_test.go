package docs

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/sites"
)

// build fetches one listed and two unlisted sites. It then retries one of those through the proxy, until that is
// allowed, and keeps running. $0 is the proxy.
const build = `
curl -4s -o /dev/null https://example.org
curl -4s https://example.com
curl -4s http://example.org
until curl -4s -o /dev/null --noproxy '' --proxy "$0" https://example.com; do sleep 0.2; done
exec sleep 600`

// TestQuestionsOfOperators pastes the first recipes of Troubleshooting beside a failing build, and compares the output.
func TestQuestionsOfOperators(t *testing.T) {
	const proxy = netlab.HostAddr + ":3128"
	netlab.Clean(t)
	internet := netlab.Uplink(t, 1500)
	// With a proxy, the DNS proxy notes its servers there until the next boot.
	t.Cleanup(func() { _ = os.Remove(api.DefaultSocket + ".names.servers") })
	install(t, "proxy: ["+proxy+"]")
	ServeExamples(t, internet)
	startResolver(t)
	sites.StartHostProxy(t, "tinyproxy")
	netlab.Eventually(t, node.Patience, func() error { return succeeds("mknetd", "ready") })

	cmd := exec.Command("mknetd", "run", "--name", "web", "--allow", "example.org", "--", "sh", "-c", build, proxy)
	job, err := process.Start(t.TempDir()+"/job.log", cmd)
	netlab.Must(t, err)
	defer func() { _ = job.Stop() }() // the signal is its exit status
	awaitRecord := func(pattern string) {
		netlab.Await(t, job, node.Patience, func() error {
			return succeeds("sh", "-c", `mknetd flows web | grep "$0"`, pattern)
		})
	}

	section := Excerpt(t, troubleshootingPage, "## A build cannot reach a site")
	steps := Examples(read(t, section))
	if len(steps) != 3 {
		t.Fatalf("the section has %d blocks, want the denials, the fix and the proxy", len(steps))
	}
	awaitRecord("deny .*:80 ")
	out := paste(t, steps[0].Text+steps[1].Text)
	awaitRecord("allow .*through the proxy")
	WantOutput(t, section, out+"\n"+paste(t, steps[2].Text)+"\n")

	section = Excerpt(t, troubleshootingPage, "## Who talked to a site?")
	for command := range strings.Lines(Blocks(t, section, "", "sh")) {
		WantOutput(t, section, paste(t, command)+"\n")
	}
}
