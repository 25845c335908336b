//go:build compat

package behaviour

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
)

// notPlayed has the blocks that these hosts cannot play, by a pattern of their text.
var notPlayed = []struct{ pattern, reason string }{
	{`kubectl |helm `, "it needs a Kubernetes cluster"},
	{`(?m)^make `, "it builds or installs a clone"},
	{`UPLINK|table 68`, "it sets up the host's uplink or VPN, and calls no program of mknet"},
	{`(?m)^start `, "it boots a guest in QEMU"},
	{`(?m)^nerdctl `, "it needs nerdctl, which only make callers builds"},
	{`(?m)^devcontainer `, "it needs the Dev Containers CLI, which only make callers installs"},
	{`proxy\.conf|app\.yaml`, "it needs nginx, which only make callers installs"},
}

// assumed has a first step for each page that expects something of its reader's host.
var assumed = map[string]string{
	"containers.md":      "start_containerd",
	"micro-vms.md":       "MAC=06:00:00:00:00:02",
	"run.md":             "start_company_proxy",
	"troubleshooting.md": `ip netns add web; CONF='{"cniVersion": "1.0.0", "name": "kernels", "type": "mk-cni"}' cni ADD web`,
}

// manual returns a script for each page of a release. It logs each block that it leaves out.
func manual(t *testing.T, source string) (all []script) {
	pages, err := filepath.Glob(source + "/docs/*.md")
	netlab.Must(t, err)
	var left []string
	total := 0
	for _, path := range append(pages, source+"/README.md") {
		page := filepath.Base(path)
		s := script{name: "manual-" + page, manual: true, steps: []string{cmp.Or(assumed[page], ":")}}
		for _, block := range docs.Examples(read(t, path)) {
			total++
			if reason := whyNotPlayed(block); reason != "" {
				left = append(left, fmt.Sprintf("%s:%d: %s", page, block.Line, reason))
			} else {
				s.steps = append(s.steps, block.Text)
			}
		}
		if len(s.steps) > 1 {
			all = append(all, s)
		}
	}
	t.Logf("%d of the manual's %d blocks are not played:\n%s", len(left), total, strings.Join(left, "\n"))
	return all
}

func whyNotPlayed(block docs.Example) string {
	for _, kind := range notPlayed {
		if matches(kind.pattern, block.Text) {
			return kind.reason
		}
	}
	return block.NotRun
}
