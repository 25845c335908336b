package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"mknet/tests/lab/netlab"
)

// waitForEvent waits for an Event with these words.
func (s *server) waitForEvent(t *testing.T, words string) {
	t.Helper()
	eventually(t, "an Event says "+words, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return strings.Contains(strings.Join(s.events, ""), words)
	})
}

func TestTenantInLittleMemory(t *testing.T) {
	s, n, add := startNode(t)
	n.Stop(t)
	limited := n.Dir + "/limited"
	netlab.Must(t, os.WriteFile(limited, fmt.Appendf(nil, "#!/bin/sh\nulimit -d %d\nexec %s \"$@\"\n", 512<<10, n.Daemon), 0o700))
	n.Daemon = limited
	for i := range 100 {
		s.tell("ADDED", "pods", localPod(i))
		s.tell("ADDED", "networkpolicies", onlyFor(i))
	}
	n.Start(t)
	outside := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	otherPodStarts := func(when string) {
		start := time.Now()
		_, ns := add(strings.ReplaceAll(when, " ", "-"), "")
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.DaemonPID()))
		netlab.Must(t, err)
		_, peak, _ := strings.Cut(string(status), "VmHWM:")
		t.Logf("%s: the ADD takes %v, and the peak is %s kB", when, time.Since(start).Round(time.Millisecond), strings.Fields(peak)[0])
		netlab.MustConnect(t, ns, outside)
		if file, err := os.Stat(n.Dir + "/state/kubernetes/" + podsFile); err == nil && file.Size() > 4<<20 {
			t.Fatalf("%s: each ADD writes %d bytes", when, file.Size())
		}
	}
	otherPodStarts("at first")
	s.tell("ADDED", "networkpolicies", egressPolicy("huge", "{}", withHoles(60000)))
	s.waitForEvent(t, "huge")
	otherPodStarts("a huge policy")
	for name, rules := range dimensions {
		for _, np := range copies(30, egressPolicy("long", "{}", rules(2000))) {
			s.tell("MODIFIED", "networkpolicies", np)
		}
		otherPodStarts(name)
	}
	n.Kill(t)
	for _, np := range copies(8, egressPolicy("empty", "{}", repeated(400000, "{}"))) {
		s.tell("ADDED", "networkpolicies", np)
	}
	for _, plain := range []bool{false, true} {
		s.mu.Lock()
		s.plainLists, s.events = plain, nil
		s.mu.Unlock()
		n.Start(t)
		s.waitForEvent(t, "NotEnforced")
		otherPodStarts(fmt.Sprint("a restart with plainLists ", plain))
		n.Kill(t)
	}
}

// mknetd has dropped the rules of such a policy, so it must read them again.
func TestRefusedPolicyComesBack(t *testing.T) {
	s, n, add := startNode(t)
	_, ns := add("web", "")
	outside := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	tell := func(what string, count int, np *networkingv1.NetworkPolicy) {
		np.Namespace = "shop"
		for _, one := range copies(count, np) {
			s.tell(what, "networkpolicies", one)
		}
	}
	ballast := egressPolicy("a", `{"matchLabels":{"no":"pod"}}`, withHoles(30000))
	for _, count := range []int{1, 2 * fetchSingly} {
		tell("ADDED", 5, ballast)
		tell("ADDED", count, egressPolicy("b", "{}", "[{}]"))
		s.waitForEvent(t, "this policy and all newer ones")
		eventually(t, "the pod is closed", func() bool { return netlab.Closed(ns, outside) })
		tell("DELETED", 1, ballast)
		eventually(t, "the pod is open", func() bool { return !netlab.Closed(ns, outside) })
	}
}

// If a part of a list counted as the whole, the other policies would be removed.
func TestCutOffListIsAnError(t *testing.T) {
	const text = `[{"a": 1}, {"b": 2}]`
	for length := range len(text) + 1 {
		d := json.NewDecoder(strings.NewReader(text[:length]))
		if err := eachElement(d, '[', func() error { return d.Decode(new(any)) }); (err == nil) != (length == len(text)) {
			t.Errorf("%s: %v", text[:length], err)
		}
	}
}
