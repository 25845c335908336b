package compiler

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// naive judges packets directly by the objects, following the API's documentation.
type naive struct {
	namespaces map[string]*corev1.Namespace
	pods       []*corev1.Pod
	network    []*networkingv1.NetworkPolicy
	cluster    []*v1beta1.ClusterNetworkPolicy
}

func has(s metav1.LabelSelector, labels map[string]string) bool {
	for k, v := range s.MatchLabels {
		if labels[k] != v {
			return false
		}
	}
	for _, e := range s.MatchExpressions {
		value, there := labels[e.Key]
		switch e.Operator {
		case metav1.LabelSelectorOpIn:
			there = there && slices.Contains(e.Values, value)
		case metav1.LabelSelectorOpNotIn:
			there = !there || !slices.Contains(e.Values, value)
		case metav1.LabelSelectorOpDoesNotExist:
			there = !there
		}
		if !there {
			return false
		}
	}
	return true
}

func (n *naive) judge(d policy.Direction, pod, peer *corev1.Pod, p packet) bool {
	if pod == nil {
		return true
	}
	if decided, pass := n.tier(v1beta1.AdminTier, d, pod, peer, p); decided {
		return pass
	}
	selected := false
	for _, np := range n.network {
		if np.Namespace != pod.Namespace || !has(np.Spec.PodSelector, pod.Labels) {
			continue
		}
		if d == policy.Ingress && (np.Spec.PolicyTypes == nil || slices.Contains(np.Spec.PolicyTypes, networkingv1.PolicyTypeIngress)) {
			selected = true
			for _, r := range np.Spec.Ingress {
				if n.networkRule(np, r.From, r.Ports, pod, peer, p) {
					return true
				}
			}
		}
		if d == policy.Egress && (np.Spec.PolicyTypes == nil && np.Spec.Egress != nil || slices.Contains(np.Spec.PolicyTypes, networkingv1.PolicyTypeEgress)) {
			selected = true
			for _, r := range np.Spec.Egress {
				if n.networkRule(np, r.To, r.Ports, peer, peer, p) {
					return true
				}
			}
		}
	}
	if selected {
		return false
	}
	decided, pass := n.tier(v1beta1.BaselineTier, d, pod, peer, p)
	return !decided || pass
}

func listens(pod *corev1.Pod, name string, protocol policy.Protocol, number uint16) bool {
	return pod != nil && slices.ContainsFunc(pod.Spec.Containers[0].Ports, func(c corev1.ContainerPort) bool {
		of, _ := policy.ParseProtocol(string(c.Protocol))
		return c.Name == name && of == protocol && c.ContainerPort == int32(number)
	})
}

// networkRule checks a rule for the listening pod.
func (n *naive) networkRule(np *networkingv1.NetworkPolicy, from []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort, listener, peer *corev1.Pod, p packet) bool {
	return (len(from) == 0 || slices.ContainsFunc(from, func(f networkingv1.NetworkPolicyPeer) bool {
		if b := f.IPBlock; b != nil {
			in := func(c string) bool { return netip.MustParsePrefix(c).Contains(addressOf(peer, p)) }
			return in(b.CIDR) && !slices.ContainsFunc(b.Except, in)
		}
		if peer == nil || f.PodSelector != nil && !has(*f.PodSelector, peer.Labels) {
			return false
		}
		if f.NamespaceSelector == nil {
			return peer.Namespace == np.Namespace
		}
		return has(*f.NamespaceSelector, n.namespaces[peer.Namespace].Labels)
	})) && (len(ports) == 0 || slices.ContainsFunc(ports, func(o networkingv1.NetworkPolicyPort) bool {
		if protocol, _ := policy.ParseProtocol(string(*o.Protocol)); protocol != p.protocol {
			return false
		}
		switch {
		case o.Port == nil:
			return true
		case o.Port.Type == intstr.String:
			return listens(listener, o.Port.StrVal, p.protocol, p.port)
		case o.EndPort != nil:
			return o.Port.IntVal <= int32(p.port) && int32(p.port) <= *o.EndPort
		}
		return o.Port.IntVal == int32(p.port)
	}))
}

// tier finds the first matching rule of the tier. Priorities are unique here.
func (n *naive) tier(tier v1beta1.Tier, d policy.Direction, pod, peer *corev1.Pod, p packet) (decided, pass bool) {
	selects := func(namespaces *metav1.LabelSelector, pods *v1beta1.NamespacedPod, pod *corev1.Pod) bool {
		if pod == nil {
			return false
		}
		labels := n.namespaces[pod.Namespace].Labels
		return namespaces != nil && has(*namespaces, labels) || pods != nil && has(pods.NamespaceSelector, labels) && has(pods.PodSelector, pod.Labels)
	}
	for priority := range int32(20) {
		for _, c := range n.cluster {
			if c.Spec.Tier != tier || c.Spec.Priority != priority || !selects(c.Spec.Subject.Namespaces, c.Spec.Subject.Pods, pod) {
				continue
			}
			try := func(action v1beta1.ClusterNetworkPolicyRuleAction, there bool, ports []v1beta1.ClusterNetworkPolicyProtocol, listener *corev1.Pod) bool {
				if !there || len(ports) > 0 && !slices.ContainsFunc(ports, func(o v1beta1.ClusterNetworkPolicyProtocol) bool {
					return o.DestinationNamedPort != "" && listens(listener, o.DestinationNamedPort, p.protocol, p.port) ||
						o.TCP != nil && p.protocol == policy.TCP && (o.TCP.DestinationPort == nil || o.TCP.DestinationPort.Number == int32(p.port))
				}) {
					return false
				}
				decided, pass = action != v1beta1.ClusterNetworkPolicyRuleActionPass, action == v1beta1.ClusterNetworkPolicyRuleActionAccept
				return true
			}
			if d == policy.Ingress {
				for _, r := range c.Spec.Ingress {
					if try(r.Action, slices.ContainsFunc(r.From, func(f v1beta1.ClusterNetworkPolicyIngressPeer) bool { return selects(f.Namespaces, f.Pods, peer) }), r.Protocols, pod) {
						return decided, pass
					}
				}
				continue
			}
			for _, r := range c.Spec.Egress {
				if try(r.Action, slices.ContainsFunc(r.To, func(f v1beta1.ClusterNetworkPolicyEgressPeer) bool {
					return selects(f.Namespaces, f.Pods, peer) || slices.ContainsFunc(f.Networks, func(c v1beta1.CIDR) bool {
						return netip.MustParsePrefix(string(c)).Contains(addressOf(peer, p))
					})
				}), r.Protocols, peer) {
					return decided, pass
				}
			}
		}
	}
	return false, false
}

// dice makes random objects with few names, so that they often select each other.
type dice struct{ *rand.Rand }

func pick[T any](d dice, of ...T) T { return of[d.IntN(len(of))] }

func some[T any](d dice, most int, one func() T) (out []T) {
	for range d.IntN(most + 1) {
		out = append(out, one())
	}
	return out
}

func (d dice) labels() map[string]string {
	out := map[string]string{}
	for range d.IntN(3) {
		out[pick(d, "a", "b")] = pick(d, "1", "2")
	}
	return out
}

func (d dice) selector() *metav1.LabelSelector {
	s := &metav1.LabelSelector{}
	if d.IntN(2) == 0 {
		s.MatchLabels = map[string]string{pick(d, "a", "b"): pick(d, "1", "2")}
	}
	s.MatchExpressions = some(d, 1, func() metav1.LabelSelectorRequirement {
		e := metav1.LabelSelectorRequirement{Key: pick(d, "a", "b"), Operator: pick(d, metav1.LabelSelectorOpIn, metav1.LabelSelectorOpNotIn, metav1.LabelSelectorOpExists, metav1.LabelSelectorOpDoesNotExist)}
		if e.Operator == metav1.LabelSelectorOpIn || e.Operator == metav1.LabelSelectorOpNotIn {
			e.Values = pick(d, []string{"1"}, []string{"2", "1"})
		}
		return e
	})
	return s
}

func (d dice) networkPeer() (p networkingv1.NetworkPolicyPeer) {
	switch d.IntN(4) {
	case 0:
		p.IPBlock = &networkingv1.IPBlock{CIDR: pick(d, "10.0.0.0/29", "0.0.0.0/0"), Except: some(d, 2, func() string { return pick(d, "10.0.0.1/32", "10.0.0.2/31", "10.0.0.4/30") })}
		if d.IntN(2) == 0 {
			p.IPBlock.CIDR, p.IPBlock.Except = inIPv6(p.IPBlock.CIDR), strings.Fields(inIPv6(strings.Join(p.IPBlock.Except, " ")))
		}
	case 1:
		p.NamespaceSelector = d.selector()
	case 2:
		p.NamespaceSelector, p.PodSelector = d.selector(), d.selector()
	default:
		p.PodSelector = d.selector()
	}
	return p
}

func (d dice) networkPort() (p networkingv1.NetworkPolicyPort) {
	p.Protocol = new(pick(d, corev1.ProtocolTCP, corev1.ProtocolUDP))
	switch d.IntN(4) {
	case 0:
		p.Port = new(intstr.FromString(pick(d, "x", "y")))
	case 1:
		p.Port = new(intstr.FromInt32(pick[int32](d, 1, 2)))
	case 2:
		p.Port, p.EndPort = new(intstr.FromInt32(2)), new(pick[int32](d, 2, 3))
	}
	return p
}

func (d dice) networkPolicy(o metav1.ObjectMeta) *networkingv1.NetworkPolicy {
	np := &networkingv1.NetworkPolicy{ObjectMeta: o}
	np.Spec.PodSelector = *d.selector()
	np.Spec.PolicyTypes = pick(d, nil, []networkingv1.PolicyType{"Ingress"}, []networkingv1.PolicyType{"Egress"}, []networkingv1.PolicyType{"Ingress", "Egress"})
	np.Spec.Ingress = some(d, 2, func() networkingv1.NetworkPolicyIngressRule {
		return networkingv1.NetworkPolicyIngressRule{From: some(d, 2, d.networkPeer), Ports: some(d, 2, d.networkPort)}
	})
	np.Spec.Egress = some(d, 2, func() networkingv1.NetworkPolicyEgressRule {
		return networkingv1.NetworkPolicyEgressRule{To: some(d, 2, d.networkPeer), Ports: some(d, 2, d.networkPort)}
	})
	return np
}

func (d dice) clusterPolicy(o metav1.ObjectMeta, priority int32) *v1beta1.ClusterNetworkPolicy {
	c := &v1beta1.ClusterNetworkPolicy{ObjectMeta: o}
	pods := func() (*metav1.LabelSelector, *v1beta1.NamespacedPod) {
		if d.IntN(2) == 0 {
			return d.selector(), nil
		}
		return nil, &v1beta1.NamespacedPod{NamespaceSelector: *d.selector(), PodSelector: *d.selector()}
	}
	action := func() v1beta1.ClusterNetworkPolicyRuleAction {
		return pick(d, v1beta1.ClusterNetworkPolicyRuleActionAccept, v1beta1.ClusterNetworkPolicyRuleActionDeny, v1beta1.ClusterNetworkPolicyRuleActionPass)
	}
	port := func() v1beta1.ClusterNetworkPolicyProtocol {
		return pick(d, v1beta1.ClusterNetworkPolicyProtocol{DestinationNamedPort: "x"}, v1beta1.ClusterNetworkPolicyProtocol{TCP: &v1beta1.ClusterNetworkPolicyProtocolTCP{}},
			v1beta1.ClusterNetworkPolicyProtocol{TCP: &v1beta1.ClusterNetworkPolicyProtocolTCP{DestinationPort: &v1beta1.Port{Number: 2}}})
	}
	c.Spec.Tier, c.Spec.Priority = pick(d, v1beta1.AdminTier, v1beta1.BaselineTier), priority
	c.Spec.Subject.Namespaces, c.Spec.Subject.Pods = pods()
	c.Spec.Ingress = some(d, 2, func() (r v1beta1.ClusterNetworkPolicyIngressRule) {
		r.Action, r.From, r.Protocols = action(), make([]v1beta1.ClusterNetworkPolicyIngressPeer, 1), some(d, 2, port)
		r.From[0].Namespaces, r.From[0].Pods = pods()
		return r
	})
	c.Spec.Egress = some(d, 2, func() (r v1beta1.ClusterNetworkPolicyEgressRule) {
		r.Action, r.To, r.Protocols = action(), make([]v1beta1.ClusterNetworkPolicyEgressPeer, 2), some(d, 2, port)
		r.To[0].Namespaces, r.To[0].Pods = pods()
		r.To[1].Networks = []v1beta1.CIDR{pick[v1beta1.CIDR](d, "10.0.0.2/31", "9.0.0.0/8", "fd00::10.0.0.2/127", "::/0")}
		return r
	})
	return c
}

func (d dice) pod(o metav1.ObjectMeta, number int) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: o}
	pod.Spec.NodeName, pod.Status.PodIP = pick(d, "here", "there"), fmt.Sprintf("10.0.0.%d", number)
	pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}, {IP: inIPv6(pod.Status.PodIP)}}
	pod.Spec.Containers = []corev1.Container{{Ports: some(d, 2, func() corev1.ContainerPort {
		return corev1.ContainerPort{Name: pick(d, "x", "y"), ContainerPort: pick[int32](d, 1, 2, 3), Protocol: pick(d, corev1.ProtocolTCP, corev1.ProtocolUDP)}
	})}}
	return pod
}

// TestNaive changes random objects in random order, and judges all packets after each
// change. Only pods of node "here" have rules.
func TestNaive(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); seed++ {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		k, n := newKernel(), &naive{namespaces: map[string]*corev1.Namespace{}}
		p := newSettled("here", k, logger(t))
		for _, name := range []string{"a", "b"} {
			n.namespaces[name] = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Labels: map[string]string{corev1.LabelMetadataName: name}}}
			p.Set(n.namespaces[name])
		}
		n.pods, n.network, n.cluster = make([]*corev1.Pod, 5), make([]*networkingv1.NetworkPolicy, 3), make([]*v1beta1.ClusterNetworkPolicy, 3)
		for step := range 40 {
			o := metav1.ObjectMeta{Name: fmt.Sprint(step), Namespace: pick(d, "a", "b"), UID: types.UID(fmt.Sprint(step)), Labels: d.labels()}
			gone, home := types.UID(""), ""
			switch i := d.IntN(5); d.IntN(5) {
			case 0:
				ns := n.namespaces[o.Namespace].DeepCopy()
				ns.Labels = o.Labels
				ns.Labels[corev1.LabelMetadataName] = ns.Name
				n.namespaces[ns.Name] = ns
				p.Set(ns)
			case 1:
				if n.network[i%3] != nil {
					gone = n.network[i%3].UID
					home = n.network[i%3].Namespace
				}
				n.network[i%3] = d.networkPolicy(o)
				if gone != "" && d.IntN(2) == 0 {
					n.network[i%3].UID, n.network[i%3].Namespace, gone = gone, home, ""
				}
				p.Remove(gone)
				p.Set(n.network[i%3])
			case 2:
				if n.cluster[i%3] != nil {
					gone = n.cluster[i%3].UID
				}
				o.Namespace = ""
				n.cluster[i%3] = d.clusterPolicy(o, int32(i%3))
				p.Remove(gone)
				p.Set(n.cluster[i%3])
			default:
				pod := d.pod(o, i)
				if before := n.pods[i]; before != nil && d.IntN(2) == 0 {
					pod.UID, pod.Namespace, pod.Spec.NodeName = before.UID, before.Namespace, before.Spec.NodeName
				} else if before != nil {
					p.Remove(before.UID)
				}
				n.pods[i] = pod
				p.Set(pod)
			}
			now := &naive{n.namespaces, n.pods, present(n.network), present(n.cluster)}
			compare(t, seed, step, k, now)
			if d.IntN(10) == 0 {
				k, p = restart(t, seed, step, p, now)
			}
		}
		for _, pod := range present(n.pods) {
			p.Remove(pod.UID)
		}
		for name, g := range p.groups.byName {
			if len(g.numbers) > 0 {
				t.Fatalf("seed %d: group %s without members has ports %v", seed, name, g.numbers)
			}
		}
		for _, np := range present(n.network) {
			p.Remove(np.UID)
		}
		for _, c := range present(n.cluster) {
			p.Remove(c.UID)
		}
		if left := len(k.Pods) + len(k.Groups) + len(p.groups.byName) + len(p.members) + len(p.local) + len(p.addresses); left > 0 {
			t.Fatalf("seed %d: %d things are left of no objects", seed, left)
		}
	}
}

// restart reads all objects again, in the order of Node. All verdicts must stay the
// same.
func restart(t *testing.T, seed uint64, step int, before *settled, n *naive) (*kernel, *settled) {
	k := newKernel()
	p := newSettled("here", k, logger(t))
	p.Restore(before.podSnapshot(), before.addressSnapshot())
	set := func(o metav1.Object) {
		p.Set(o)
		compare(t, seed, step, k, n)
	}
	for _, ns := range n.namespaces {
		set(ns)
	}
	for _, np := range n.network {
		set(np)
	}
	for _, c := range n.cluster {
		set(c)
	}
	for _, node := range []string{"there", "here"} {
		for _, pod := range present(n.pods) {
			if pod.Spec.NodeName == node {
				set(pod)
			}
		}
	}
	p.DropRestored()
	compare(t, seed, step, k, n)
	return k, p
}

func present[T any](list []*T) []*T {
	return slices.DeleteFunc(slices.Clone(list), func(o *T) bool { return o == nil })
}

func compare(t *testing.T, seed uint64, step int, k *kernel, n *naive) {
	for _, pod := range n.pods {
		for _, peer := range n.pods {
			for port := range uint16(16) {
				p := packet{from: pod, to: peer, outside: netip.MustParseAddr("9.9.9.9"), protocol: policy.TCP, port: port / 4, ipv6: port&2 != 0}
				if port%2 == 1 {
					p.protocol = policy.UDP
				}
				for _, d := range policy.Directions {
					if pod == nil || pod == peer || pod.Spec.NodeName != "here" {
						continue
					}
					if got, want := k.judge(d, pod, peer, p), n.judge(d, pod, peer, p); got != want {
						t.Fatalf("seed %d, step %d: %s of %s, peer %v, %s port %d, IPv6 %v: passes %v, want %v\nrules: %+v", seed, step, d, pod.Name, peer, p.protocol, p.port, p.ipv6, got, want, k.Pods[string(pod.UID)].Rules)
					}
				}
			}
		}
	}
}
