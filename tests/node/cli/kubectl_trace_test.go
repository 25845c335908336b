package cli

import (
	"os"
	"os/exec"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The receiver's node may begin to watch late, so the plugin must keep sending after a trace that fails.
func TestKubectlTraceSendsUntilTheOtherNodeHasWatched(t *testing.T) {
	suite.Quick(t)
	dir := t.TempDir()
	// The second trace of the node a fails, and the node b sees only the third packet.
	const kubectl = `#!/bin/sh
sent=${0%/*}/sent
case $* in
"get pod web "*nodeName*) echo a ;;
"get pod db "*nodeName*) echo b ;;
"get pod "*podIPs*) echo 10.0.0.2 ;;
"get pod "*) echo shop/web ;;
"get -n"*) echo running ;;
"get pods"*) echo "$*" | sed 's/.*nodeName=\([a-z]*\).*/on-\1/' ;;
*" on-a "*" -o json") echo '{"verdict": "passes", "reason": "no-answer"}' ;;
*" on-a "*)
	before=$(wc -l <"$sent")
	[ "$before" -lt 3 ] || exit # a late call must write no file
	echo packet >>"$sent"
	echo "any words"
	[ "$before" != 1 ] ;;
*) timeout 20 sh -c 'until [ "$(wc -l <"$0")" -ge 3 ]; do sleep 0.1; done' "$sent" && echo "b has seen it" ;;
esac`
	netlab.Must(t, os.WriteFile(dir+"/kubectl", []byte(kubectl), 0o700))
	netlab.Must(t, os.WriteFile(dir+"/sent", nil, 0o600))
	cmd := exec.Command("../../../deploy/kubectl-mknet", "trace", "web", "db:80")
	cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin"}
	out, err := cmd.CombinedOutput()
	netlab.Contains(t, string(out), "b has seen it")
	netlab.Must(t, err)
}
