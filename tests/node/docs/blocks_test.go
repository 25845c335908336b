package docs

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

// runElsewhere has the file that runs a page's blocks of one language. TestPages runs all
// other sh blocks.
var runElsewhere = map[string]string{
	"README.md sh":           "tests/real/callers/readme_test.go", // and scripts/fresh.sh, for the first block
	"docs/containers.md sh":  "tests/real/callers/readme_test.go",
	"docs/containers.md hcl": "tests/real/callers/nomad_test.go",
	"docs/install.md sh":     "tests/real/callers/readme_test.go",
	"docs/kubernetes.md sh":  withCluster,
	"docs/pods.md sh":        withCluster,
	"spec/README.md go":      "tests/node/docs/go_test.go",
	"spec/README.md gomod":   "tests/node/docs/go_test.go",

	"docs/troubleshooting.md sh": "tests/node/docs/troubleshooting_test.go",

	"docs/docker.md sh":           withEngines,
	"docs/reference/docker.md sh": withEngines,
	"docs/reference/host.md sh":   "tests/node/hosts/*_test.go",
}

// These runners choose blocks by their heading.
const (
	withEngines = "tests/real/callers/engines/*_test.go"
	withCluster = "tests/real/kubernetes/*.sh"
)

// mentions reports whether a file that matches the pattern has the text.
func mentions(t *testing.T, pattern, text string) bool {
	files, err := filepath.Glob(filepath.Join(repository, pattern))
	netlab.Must(t, err)
	return slices.ContainsFunc(files, func(file string) bool { return strings.Contains(read(t, file), text) })
}

// aboutTests are pages whose commands start the test suites, so a test cannot run them.
var aboutTests = []string{"CONTRIBUTING.md", "tests/README.md", "tests/real/kubernetes/README.md"}

func pageName(path string) string { return strings.TrimPrefix(path, repository+"/") }

func eachBlock(t *testing.T, check func(page string, b block) error) {
	t.Helper()
	for _, path := range sources(t, ".md") {
		for _, b := range parseBlocks(read(t, path)) {
			if err := check(pageName(path), b); err != nil {
				t.Errorf("%s:%d: %v", pageName(path), b.line, err)
			}
		}
	}
}

func TestEachBlockHasATest(t *testing.T) {
	command := regexp.MustCompile(`(?m)^(\$|sudo|mknetd|mk-shim|mk-agent|make|kubectl|helm|ctr|nerdctl|ip|curl|apt-get|systemctl) \S.*`)
	eachBlock(t, func(page string, b block) error {
		runner := runElsewhere[page+" "+b.language]
		switch {
		case b.notRun:
		case runner != "" && !mentions(t, runner, page):
			return fmt.Errorf("%s does not read this page", runner)
		case (runner == withEngines || runner == withCluster) && !mentions(t, runner, `"`+b.heading+`"`):
			return fmt.Errorf("%s does not run the heading %q", runner, b.heading)
		case runner != "" && page == "README.md" && b.section == "" && !strings.HasPrefix(b.text, "make demo"):
			return errors.New("above the first section, only the block with `make demo` is run")
		case b.language == "text" && command.MatchString(b.text):
			return fmt.Errorf("%q is a command outside an sh block", command.FindString(b.text))
		case runner == "" && !slices.Contains([]string{"sh", "text", "yaml", "json"}, b.language):
			return fmt.Errorf("no test reads a block of the language %q: use sh or text, or write <!-- not run: REASON --> above it", b.language)
		}
		return nil
	})
}

// This also covers the blocks that no test runs.
func TestBlocksParse(t *testing.T) {
	mknetd := netlab.Program(t, "mknetd")
	eachBlock(t, func(_ string, b block) (err error) {
		switch {
		case b.language == "sh":
			return succeeds("bash", "-nc", b.text)
		case b.notRun:
		case b.language == "json":
			for values := json.NewDecoder(strings.NewReader(b.text)); err == nil && values.More(); {
				err = values.Decode(new(any))
			}
		case b.language == "yaml":
			for document := range strings.SplitSeq(b.text, "---\n") {
				err = errors.Join(err, checkYAML(t, mknetd, document))
			}
		}
		return err
	})
}

// checkYAML takes a policy document, the spec of one, or mknetd's configuration.
func checkYAML(t *testing.T, mknetd, text string) (err error) {
	switch {
	case strings.Contains(text, "apiVersion:"):
		_, err = policy.Parse([]byte(text))
	case strings.Contains(text, "priority:"):
		const head = "apiVersion: mknet.internal/v1\nkind: NetworkACL\nmetadata: {name: example}\nspec:\n  "
		_, err = policy.Parse([]byte(head + strings.ReplaceAll(text, "\n", "\n  ")))
	case regexp.MustCompile(`(?m)^(egress|ingress)`).MatchString(text):
		_, err = policy.ParseOwn([]byte(text))
	default:
		err = succeeds(mknetd, "config", "check", "--config", netlab.WriteFile(t, text))
	}
	return err
}

func succeeds(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// The address of an endpoint depends on all that has run on the reader's host before.
func TestExamplesGuessNoAddress(t *testing.T) {
	fromPool := regexp.MustCompile(`\b(10\.66|10\.244|172\.30)\.\d+\.[1-9]\d*|fd6d:6b00:[0-9a-f:]*::[0-9a-f]+`)
	eachBlock(t, func(_ string, b block) error {
		output := b.language == "text" || b.language == "json"
		if address := fromPool.FindString(b.text); address != "" && !output {
			return fmt.Errorf("mknetd chooses addresses such as %s: look it up with `mknetd endpoints NAME`", address)
		}
		return nil
	})
}

// A pasted example must not open a stranger's site. RFC 2606 reserves names for examples.
func TestExamplesUseReservedNames(t *testing.T) {
	public := regexp.MustCompile(`([a-z0-9-]+)\.(com|net|org)\b`)
	eachBlock(t, func(page string, b block) error {
		for _, name := range public.FindAllStringSubmatch(b.text, -1) {
			agentsAPI := page == "docs/run.md" && name[0] == "openai.com" // its reader wants that site
			if name[1] != "example" && !agentsAPI {
				return fmt.Errorf("%s is not reserved: use example.%s", name[0], name[2])
			}
		}
		return nil
	})
}

// With -y alone, apt removes each package that conflicts. Debian's containerd would remove Docker.
func TestExamplesRemoveNoPackage(t *testing.T) {
	install := regexp.MustCompile(`apt(-get)? install.*`)
	eachBlock(t, func(_ string, b block) error {
		for _, command := range install.FindAllString(b.text, -1) {
			if !strings.Contains(command, "--no-remove") {
				return fmt.Errorf("%q lacks --no-remove", command)
			}
		}
		return nil
	})
}
