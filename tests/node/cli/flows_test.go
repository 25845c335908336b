package cli

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestKubectlFlows(t *testing.T) {
	suite.Quick(t)
	dir := t.TempDir()
	const kubectl = `#!/bin/sh
case $* in
"get nodes"*) echo a b ;;
"get node "*) [ "$3" = a ] ;;
"get -n"*) echo running ;;
"get pods"*) echo "$*" | sed 's/.*nodeName=\([a-z]*\).*/on-\1/' ;;
"get pod "*nodeName*) echo b ;;
"get pod "*) echo shop/web ;;
*) printf '%s' "$4"; shift 8; printf '|%s' "$@"; echo ;;
esac`
	if err := os.WriteFile(dir+"/kubectl", []byte(kubectl), 0o700); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"web --follow --name *": "on-b|flows|shop/web|--follow|--name|*\n",
		"a shop/deleted":        "on-a|flows|shop/deleted\n",
		"-o json":               "on-a|flows|-o|json\non-b|flows|-o|json\n",
		"--follow":              "",
	} {
		cmd := exec.Command("../../../deploy/kubectl-mknet", strings.Fields("flows "+args)...)
		cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin"}
		if out, err := cmd.Output(); string(out) != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q (%v), want %q", args, out, err, want)
		}
	}
}

func TestFlowsRefusesWrongFlags(t *testing.T) {
	suite.Quick(t)
	for args, want := range map[string]string{
		"--suggest":          "name of an endpoint",
		"vm --suggest -f":    "does not go with",
		"vm --with-denied":   "needs --suggest",
		"--since yesterday":  "must be like 10m",
		"--peer example.org": "use --name",
		"--port 0":           "from 1 to 65535",
		"-o xml":             "yaml",
	} {
		cmd := exec.Command(netlab.Program(t, "mknetd"), strings.Fields("flows "+args)...)
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) || cmd.ProcessState.ExitCode() != 2 {
			t.Errorf("%s: %s, %q, want status 2 and %q", args, cmd.ProcessState, out, want)
		}
	}
}
