package compiler

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"mknet/tests/lab/kube"
)

// Nodes come and go, take each other's ranges, and disown addresses of their own pods and of others.
func TestWhichReportedAddressesCount(t *testing.T) {
	kernel := kube.NewEnforcer()
	c := New("here", "", NewIntake(), kernel, slog.New(slog.DiscardHandler))
	c.Set(kube.AdminPolicy("all", "subject: {namespaces: {}}, ingress: [{action: Deny, from: [{namespaces: {}}]}]"))
	c.DropRestored()
	random := rand.New(rand.NewPCG(1, 1))
	nodes, pods := map[string]*corev1.Node{}, map[string]*corev1.Pod{}
	counts := func(pod *corev1.Pod, family int) bool {
		ip := pod.Status.PodIPs[family].IP
		var inOwn, inAny bool
		for name, node := range nodes {
			own := name == pod.Spec.NodeName
			if own && strings.Contains(node.Annotations[LostAnnotation], string(pod.UID)+"="+ip) {
				return false
			}
			inside := netip.MustParsePrefix(node.Spec.PodCIDRs[family]).Contains(netip.MustParseAddr(ip))
			inOwn = inOwn || (own && inside)
			inAny = inAny || inside
		}
		return inOwn || !inAny
	}
	for step := range 2000 {
		i, subnet := 1+random.IntN(4), 1+random.IntN(3)
		node := &corev1.Node{ObjectMeta: kube.Meta("node", "", fmt.Sprint("n", random.IntN(3)))}
		pod := &corev1.Pod{ObjectMeta: kube.Meta("pod", "shop", fmt.Sprint("p", i))}
		switch random.IntN(6) {
		case 0:
			delete(nodes, node.Name)
			c.Remove(node.UID)
		case 1:
			delete(pods, pod.Name)
			c.Remove(pod.UID)
		case 2, 3:
			pod.Spec.NodeName = fmt.Sprint("n", i%3)
			pod.Status.PodIPs = []corev1.PodIP{
				{IP: fmt.Sprintf("10.0.%d.%d", subnet, i)}, {IP: fmt.Sprintf("fd00:%d::%d", subnet, i)},
			}
			pods[pod.Name] = pod
			c.Set(pod)
		default:
			node.Spec.PodCIDRs = []string{fmt.Sprintf("10.0.%d.0/24", subnet), fmt.Sprintf("fd00:%d::/64", subnet)}
			if old := pods[pod.Name]; old != nil {
				lost := old.Status.PodIPs[random.IntN(2)].IP
				node.Annotations = map[string]string{LostAnnotation: fmt.Sprintf("junk = a=b %s=%s", old.UID, lost)}
			}
			nodes[node.Name] = node
			c.Set(node)
		}
		for _, pod := range pods {
			for family, ip := range pod.Status.PodIPs {
				got := len(kernel.Groups[netip.MustParseAddr(ip.IP)]) > 0
				if want := counts(pod, family); got != want {
					t.Fatalf("step %d: %s has the groups of %s: %t, want %t", step, ip.IP, pod.Name, got, want)
				}
			}
		}
	}
}
