package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestPagesNameTheGoVersion(t *testing.T) {
	version := regexp.MustCompile(`(?m)^go (\S+)`).FindStringSubmatch(netlab.Output(t, "cat", "../../../go.mod"))[1]
	for _, page := range []string{"README.md", "spec/go.md"} {
		if !strings.Contains(netlab.Output(t, "cat", "../../../"+page), "Go "+version) {
			t.Errorf("%s does not name Go %s", page, version)
		}
	}
}

// The program of spec/go.md works from another module.
func TestGoProgram(t *testing.T) {
	const page = "../../../spec/go.md"
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":  "module example\ngo 1.26\n" + strings.Replace(Blocks(t, page, "", "gomod"), "../mknet", root, 1),
		"go.sum":  netlab.Run(t, "cat", root+"/go.sum"), // a private host cannot reach the checksum database
		"main.go": Blocks(t, page, "", "go"),
	} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	netlab.Uplink(t, 1500)
	install(t)
	if out, err := exec.Command("go", "run", "-C", dir, "-mod=mod", ".").CombinedOutput(); err != nil || !strings.Contains(string(out), "0 endpoints") {
		t.Errorf("%v\n%s", err, out)
	}
}
