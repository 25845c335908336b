//go:build twokernel

package twokernel

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
)

// The README's first command prints the lines that the page shows.
func TestChildOfTheReadme(t *testing.T) {
	const readme = "../../../README.md"
	h := privateHost(t)
	h.serve("mknetd")
	blocks := docs.NotRun(t, readme, "")
	if len(blocks) != 1 {
		t.Fatalf("the README has %d blocks for the child, want one", len(blocks))
	}
	h.start(strings.NewReplacer(h.changes...).Replace(blocks[0]))
	h.wait(0)

	text, err := os.ReadFile(readme)
	netlab.Must(t, err)
	firstScreen, _, _ := strings.Cut(string(text), "\n## ")
	want := docs.Blocks(t, netlab.WriteFile(t, firstScreen), "", "text")
	// Two notes depend on the reader's machine: on its KVM, and on its secret variables.
	got := h.do(`tr -d '\r' < child.log | grep -v -e 'the child is emulated' -e 'hidden from the '`)
	// The job's output and errors are two streams, so their order can vary.
	sorted := func(text string) []string {
		return slices.Sorted(strings.SplitSeq(strings.TrimSpace(text), "\n"))
	}
	if !slices.Equal(sorted(got), sorted(want)) {
		t.Errorf("the command prints:\n%s\nand the README shows:\n%s", got, want)
	}
}

func TestJobsOfTheManual(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	block := func(page, section string) string {
		blocks := docs.NotRun(t, "../../../docs/"+page, section)
		return strings.NewReplacer(h.changes...).Replace(strings.Join(blocks, "\n"))
	}
	h.start(block("run-child.md", "Run a job"))
	h.wait(0, "1000\n", "the page of the site")
	h.start(block("run-child.md", "Be root in the child"))
	h.wait(0, "uid=0(root)")
	h.start(h.page().qemu + block("child-kernels.md", "Send a job"))
	h.wait(0)
	h.do("seq 1000 | cmp - <(zcat numbers.gz)")
}

// inTerminal returns the text that a command shows in a terminal. In a pipe, top has other columns.
func (h *host) inTerminal(command string) string {
	output := h.do("TERM=xterm script -qec 'stty cols 100 rows 24; " + command + "' /dev/null < /dev/null")
	controls := regexp.MustCompile(`\x1b\[[0-9;?]*[a-zA-Z]|\r`)
	return strings.TrimSpace(controls.ReplaceAllString(output, "")) + "\n"
}

// The picture shows real output about the manual's first child. UPDATE_DOCS=1 records it again.
func TestPictureOfADenial(t *testing.T) {
	const path = "../../../docs/pictures/denial.txt"
	picture, err := os.ReadFile(path)
	netlab.Must(t, err)
	h := privateHost(t)
	h.serve("mknetd")
	startPage(h)
	h.await("mknetd flows web", "example.com")

	var outputs []string
	for _, prompt := range regexp.MustCompile(`(?m)^\$ (.*)\n`).FindAllStringSubmatch(string(picture), -1) {
		outputs = append(outputs, prompt[0]+h.inTerminal(prompt[1]))
	}
	pressCtrlC(h)

	terminal := strings.Join(outputs, "\n")
	varying := regexp.MustCompile(`\S*\d\S*|[\s-]+`) // times, counters, and the columns' widths
	if os.Getenv("UPDATE_DOCS") != "" {
		netlab.Must(t, os.WriteFile(path, []byte(terminal), 0o644))
	} else if varying.ReplaceAllString(terminal, "") != varying.ReplaceAllString(string(picture), "") {
		t.Errorf("%s differs from the real output:\n%s", path, terminal)
	}
}
