//go:build upgrade

package behaviour

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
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
	{`(?m)^start |child run vm0`, "it boots a guest in QEMU"},
	{`trace web example\.com`, "it needs a running child, and web has only an endpoint"},
	{`(?m)^nerdctl `, "it needs nerdctl, which only make callers builds"},
	{`(?m)^devcontainer `, "it needs the Dev Containers CLI, which only make callers installs"},
	{`proxy\.conf|app\.yaml`, "it needs nginx, which only make callers installs"},
}

// assumed has a first step for each page that expects something of its reader's host.
var assumed = map[string]string{
	"containers.md":          "start_containerd",
	"micro-vms.md":           "MAC=06:00:00:00:00:02",
	"run.md":                 "start_company_proxy",
	"troubleshooting.md":     addWeb + "; mknetd policy allow web example.org", // flows needs a list
	"reference-diagnosis.md": addWeb,
}

const addWeb = `ip netns add web; CONF='{"cniVersion": "1.0.0", "name": "kernels", "type": "mk-cni"}' cni ADD web`

// manual returns a script for each page of the release. It logs each block that it leaves out.
func manual(t *testing.T, source string) (all []script) {
	pages, err := filepath.Glob(source + "/docs/*.md")
	netlab.Must(t, err)
	reference, err := filepath.Glob(source + "/docs/reference/*.md")
	netlab.Must(t, err)
	left := map[string][]string{} // by reason
	var total, played int
	for _, path := range slices.Concat(pages, reference, []string{source + "/README.md"}) {
		page := filepath.Base(path)
		if slices.Contains(reference, path) {
			page = "reference-" + page
		}
		s := script{name: "manual-" + page, manual: true, steps: []string{cmp.Or(assumed[page], ":")}}
		for _, block := range docs.Examples(read(t, path)) {
			total++
			if reason := whyNotPlayed(block); reason != "" {
				left[reason] = append(left[reason], fmt.Sprintf("%s:%d", page, block.Line))
			} else {
				played++
				s.steps = append(s.steps, block.Text)
			}
		}
		if len(s.steps) > 1 {
			all = append(all, s)
		}
	}
	var lines []string
	for _, reason := range slices.Sorted(maps.Keys(left)) {
		lines = append(lines, reason+": "+strings.Join(left[reason], " "))
	}
	t.Logf("%d of the manual's %d blocks are not played:\n%s", total-played, total, strings.Join(lines, "\n"))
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

// unsteady matches the commands that print counters, times or prose. TestOutputOfCommands compares their form.
const unsteady = `--help|/metrics|mknetd (flows|trace|top|doctor|endpoints)|docker build| ping `

// steadyPart returns a step's output. If that is unsteady, it returns only the step's own words, as of
// `curl ... || echo closed`, because these show the statuses of its commands.
func steadyPart(step, output string) string {
	if !matches(unsteady, step) {
		return output
	}
	var echoed []string
	for _, echo := range regexp.MustCompile(`echo ['"]([^'"]+)`).FindAllStringSubmatch(step, -1) {
		echoed = append(echoed, fmt.Sprintln(strings.Count(output, echo[1]), "times", echo[1]))
	}
	return strings.Join(echoed, "")
}
