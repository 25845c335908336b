package node

import (
	"fmt"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// WantCode fails the test unless err is a CNI error with the code and the words.
func WantCode(t testing.TB, err error, code uint, words string) {
	t.Helper()
	if CodeOf(err) != code || !strings.Contains(fmt.Sprint(err), words) {
		t.Errorf("got %v (code %d), want code %d with %q", err, CodeOf(err), code, words)
	}
}

// Gone fails the test if the kernel still has an object of the endpoint. It waits a little,
// because mknetd may still work on a DEL if the machine is busy.
func Gone(t testing.TB, ep endpoint.Endpoint) {
	t.Helper()
	digits := ep.Generation.String()[:11]
	netlab.Eventually(t, Patience, func() error {
		for _, cmd := range [][]string{{"ip", "-o", "link"}, {"ip", "route"}, {"ip", "-6", "route"}, {"iptables-save"}, {"conntrack", "-L"}} {
			out := netlab.Run(t, cmd[0], cmd[1:]...)
			for _, mark := range append(addressMarks(ep), digits) {
				if strings.Contains(out, mark) {
					return fmt.Errorf("%s still shows %s", strings.Join(cmd, " "), mark)
				}
			}
		}
		return nil
	})
}

func addressMarks(ep endpoint.Endpoint) (marks []string) {
	for _, addr := range ep.Addresses() {
		marks = append(marks, addr.String()+" ")
	}
	return marks
}

// PurgeReference removes the empty chains that the reference plugins leave, and the rules
// that jump to them.
func PurgeReference(t testing.TB) {
	t.Helper()
	// A restore of all other rules could undo a change that mknetd makes meanwhile.
	const deletes = `/^\*/ { print; chains = "" } /^:CNI/ { chains = chains "-X " substr($1, 2) "\n" } /^-A.*CNI/ { sub(/^-A/, "-D"); print } /^COMMIT/ { print chains $0 }`
	netlab.Run(t, "sh", "-ec", `for c in iptables ip6tables; do $c-save | awk "$0" | $c-restore --noflush; done`, deletes)
}

// PodGone fails the test if the kernel still has an object of a pod.
func PodGone(t *testing.T, ep endpoint.Endpoint) {
	t.Helper()
	netlab.Eventually(t, Patience, func() error {
		for _, cmd := range [][]string{{"ip", "-o", "link"}, {"ip", "route"}, {"ip", "-6", "route"}, {"ip", "neigh"}, {"iptables-save"}, {"conntrack", "-L"}} {
			out := netlab.Run(t, cmd[0], cmd[1:]...)
			for _, mark := range append(addressMarks(ep), ep.HostLink, ep.Generation.String()) {
				if strings.Contains(out, mark) {
					return fmt.Errorf("%s still shows %s", strings.Join(cmd, " "), mark)
				}
			}
		}
		return nil
	})
}
