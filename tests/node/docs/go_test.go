package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

func TestPagesNameTheGoVersion(t *testing.T) {
	version := regexp.MustCompile(`(?m)^go (\S+)`).FindStringSubmatch(netlab.Output(t, "cat", "../../../go.mod"))[1]
	for _, page := range []string{"README.md", "spec/go.md"} {
		if !strings.Contains(netlab.Output(t, "cat", "../../../"+page), "Go "+version) {
			t.Errorf("%s does not name Go %s", page, version)
		}
	}
}

// buildProgram builds the Go blocks of a page in another module, as spec/go.md says.
func buildProgram(t *testing.T, page string) string {
	t.Helper()
	root, err := filepath.Abs(repository)
	netlab.Must(t, err)
	dir := t.TempDir()
	// `go mod tidy` would copy mknet's requirements, but a private host cannot reach the module proxy.
	tidied := strings.Replace(netlab.Run(t, "cat", root+"/go.mod"), "module mknet", "module example", 1)
	for name, text := range map[string]string{
		"go.mod":  tidied + "\n" + strings.Replace(Blocks(t, root+"/spec/go.md", "", "gomod"), "../mknet", root, 1),
		"go.sum":  netlab.Run(t, "cat", root+"/go.sum"),
		"main.go": Blocks(t, root+"/"+page, "", "go"),
	} {
		netlab.Must(t, os.WriteFile(dir+"/"+name, []byte(text), 0o600))
	}
	netlab.Must(t, succeeds("go", "build", "-C", dir, "."))
	return dir + "/example"
}

func TestGoProgram(t *testing.T) {
	program := buildProgram(t, "spec/go.md")
	netlab.Uplink(t, 1500)
	install(t)
	netlab.Contains(t, netlab.Run(t, program), "0 endpoints")
}

func TestGoRuntime(t *testing.T) {
	program := buildProgram(t, "spec/runtime.md")
	netlab.Uplink(t, 1500)
	install(t)
	dir := t.TempDir()
	child := netlab.New(t)
	agent := "unix://" + dir + "/agent.sock"
	const boot = `echo "$CMDLINE" > "$1/cmdline"
		exec mk-agent run --cmdline "$1/cmdline" --state-dir "$1/run" --resolv-conf none --listen "$2"`
	cmd := exec.Command(program, "web", agent, "nsenter", "--net="+child.Path(), "sh", "-c", boot, "sh", dir, agent)
	runtime, err := process.StartReady(dir+"/log", cmd, func() error { return succeeds("grep", "-q", "^connected ", dir+"/log") })
	netlab.Must(t, err)
	t.Cleanup(runtime.Kill)
	netlab.MustPing(t, child, netlab.InternetAddr)
	netlab.Contains(t, netlab.Run(t, "mknetd", "endpoints"), "web", "connected")

	runtime.Signal(os.Interrupt)
	netlab.Must(t, runtime.Wait())
	if left := netlab.Run(t, "mknetd", "endpoints"); strings.Contains(left, "web") {
		t.Errorf("the runtime has left its endpoint:\n%s", left)
	}
}
