package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"mknet/spec/policy"
	"mknet/tests/lab/kube"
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
		s.tell("ADDED", "pods", kube.LocalPod(i))
		s.tell("ADDED", "networkpolicies", kube.OnlyFor(i))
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
	s.tell("ADDED", "networkpolicies", kube.EgressPolicy("huge", "{}", kube.WithHoles(60000)))
	s.waitForEvent(t, "huge")
	otherPodStarts("a huge policy")
	for name, rules := range kube.Dimensions {
		for _, np := range kube.Copies(30, kube.EgressPolicy("long", "{}", rules(2000))) {
			s.tell("MODIFIED", "networkpolicies", np)
		}
		otherPodStarts(name)
	}
	n.Kill(t)
	for _, np := range kube.Copies(8, kube.EgressPolicy("empty", "{}", kube.Repeated(400000, "{}"))) {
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
		for _, one := range kube.Copies(count, np) {
			s.tell(what, "networkpolicies", one)
		}
	}
	ballast := kube.EgressPolicy("a", `{"matchLabels":{"no":"pod"}}`, kube.WithHoles(30000))
	for _, count := range []int{1, 64} { // mknetd reads a few singly, and many with their namespace
		tell("ADDED", 5, ballast)
		tell("ADDED", count, kube.EgressPolicy("b", "{}", "[{}]"))
		s.waitForEvent(t, "this policy and all newer ones")
		eventually(t, "the pod is closed", func() bool { return netlab.Closed(ns, outside) })
		tell("DELETED", 1, ballast)
		eventually(t, "the pod is open", func() bool { return !netlab.Closed(ns, outside) })
	}
}

func TestTenantsInTheKernel(t *testing.T) {
	s, n, add := startNode(t)
	web, ns := add("web", "")
	inside, outside := netlab.ServeTCP(t, ns, web.Address.String()+":80"), netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	remote := netlab.ServeTCP(t, n.Internet, podThere+":80")

	t.Log("the policy of a tenant tells 4,200 pods apart")
	s.tell("ADDED", "networkpolicies", kube.NetworkPolicy("tenant", "bits", "{ingress: [{from: "+kube.Items(16, "{podSelector: {matchLabels: {bit%d: '1'}}}")+"}]}"))
	for i := range 4200 {
		s.tell("ADDED", "pods", kube.RemotePod(i))
	}
	last := kube.RemotePod(4200)
	last.Status.PodIPs[0].IP = podThere
	s.tell("ADDED", "pods", last)
	// On a busy machine these pods take longer than an ADD waits. The Event of a later one marks their end.
	s.tell("ADDED", "pods", kube.Annotated(kube.LocalPod(4201), allowKey, "marker.example:0"))
	s.waitForEvent(t, "marker.example")
	_, client := add("client", "")
	s.tell("ADDED", "networkpolicies", kube.NetworkPolicy("shop", "in", "{ingress: [{from: [{namespaceSelector: {}}]}]}"))
	eventually(t, "the policy is in force", func() bool { return netlab.Closed(n.Internet, inside) })
	netlab.MustConnect(t, client, inside)
	netlab.MustPing(t, n.Internet, web.Address.String(), "-I", podThere)

	t.Log("a tenant's pod claims the UID of web")
	mirror := &corev1.Pod{TypeMeta: kube.Kinds["pods"], ObjectMeta: kube.Meta("pod", "other", "copy"), Spec: corev1.PodSpec{NodeName: "here"}}
	mirror.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: web.Pod.UID}
	s.tell("ADDED", "pods", mirror)
	kernel, _ := add("kernel", "multikernel")
	netlab.MustNotConnect(t, n.Internet, inside)

	t.Log("1,000 holes fit, and 3,000 get an Event")
	holes := func(count int) *networkingv1.NetworkPolicy {
		np := kube.NetworkPolicy("shop", "out", "{policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: ["+netlab.InternetAddr+"/32]}}]}]}")
		for block, i := np.Spec.Egress[0].To[0].IPBlock, 1; i < count; i++ {
			block.Except = append(block.Except, fmt.Sprintf("%d.%d.7.9/32", 20+i%100, i/100))
		}
		return np
	}
	s.tell("ADDED", "networkpolicies", holes(1000))
	eventually(t, "the hole is closed", func() bool { return netlab.Closed(ns, outside) })
	netlab.MustConnect(t, ns, remote)
	s.tell("MODIFIED", "networkpolicies", holes(3000))
	s.waitForEvent(t, "has 3001 different CIDRs")
	netlab.MustNotConnect(t, ns, remote)
	s.tell("DELETED", "networkpolicies", holes(1))

	t.Log("the pool children has only the children")
	child := n.Boot(t, kernel, "boot-1")
	netlab.MustConnect(t, child.Namespace, outside)
	s.tell("ADDED", "attachments", kube.Document(policy.KindAttachment, "shut", "{networkACLRef: {name: missing}, pools: [children]}"))
	eventually(t, "the child is closed", func() bool { return netlab.Closed(child.Namespace, outside) })
	netlab.MustConnect(t, ns, outside)

	t.Log("the server has ClusterNetworkPolicy v1alpha2")
	s.tell("ADDED", "clusternetworkpolicies", kube.AdminPolicy("deny", "subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]"))
	eventually(t, "the pod is closed", func() bool { return netlab.Closed(ns, outside) })
}
