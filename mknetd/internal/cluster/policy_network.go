package cluster

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"mknet/spec/policy"
)

// networkPolicy converts a NetworkPolicy. Its rules only allow; a direction without
// rules denies everything.
func networkPolicy(np *networkingv1.NetworkPolicy) *source {
	s := &source{
		key:    policy.Key{Kind: "NetworkPolicy", Name: np.Namespace + "/" + np.Name},
		object: reference(networkingv1.SchemeGroupVersion.String(), "NetworkPolicy", np), created: np.CreationTimestamp.Time,
		tier: policy.TierNetwork, rules: map[policy.Direction][]rule{}, groups: map[string]selector{},
	}
	home := labels.SelectorFromSet(labels.Set{corev1.LabelMetadataName: np.Namespace})
	var err error
	if s.subject, err = selectorOf(home, nil, &np.Spec.PodSelector); err != nil {
		s.errs = append(s.errs, fmt.Errorf("spec.podSelector: %w", err))
		return s
	}
	add := func(d policy.Direction, from []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
		to, err := networkPeers(home, from)
		if err != nil {
			s.refuse(d, policy.Allow, err)
			return
		}
		s.add(d, policy.Allow, to, networkPorts(ports))
	}
	kinds := np.Spec.PolicyTypes
	if len(kinds) == 0 {
		kinds = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
		if len(np.Spec.Egress) > 0 {
			kinds = append(kinds, networkingv1.PolicyTypeEgress)
		}
	}
	for _, kind := range kinds {
		if kind == networkingv1.PolicyTypeIngress {
			s.rules[policy.Ingress] = []rule{}
			for _, r := range np.Spec.Ingress {
				add(policy.Ingress, r.From, r.Ports)
			}
		} else {
			s.rules[policy.Egress] = []rule{}
			for _, r := range np.Spec.Egress {
				add(policy.Egress, r.To, r.Ports)
			}
		}
	}
	return s
}

func networkPeers(home labels.Selector, list []networkingv1.NetworkPolicyPeer) (out []peers, err error) {
	if len(list) == 0 {
		return []peers{anyPeer}, nil
	}
	for _, peer := range list {
		var one peers
		if block := peer.IPBlock; block != nil {
			whole, bad := parsePrefixes([]string{block.CIDR})
			holes, worse := parsePrefixes(block.Except)
			err = errors.Join(err, bad, worse)
			if len(whole) > 0 && len(holes) > 0 {
				one.ranges = policy.RangeOf(whole[0]).Without(holes)
			} else {
				one.cidrs = whole
			}
		} else {
			var bad error
			one.selector, bad = selectorOf(home, peer.NamespaceSelector, peer.PodSelector)
			err = errors.Join(err, bad)
		}
		out = append(out, one)
	}
	return out, err
}

func networkPorts(list []networkingv1.NetworkPolicyPort) (out []port) {
	for _, p := range list {
		one := port{protocol: policy.TCP, PortRange: allPorts}
		if p.Protocol != nil {
			one.protocol, _ = policy.ParseProtocol(string(*p.Protocol))
		}
		switch {
		case p.Port == nil:
		case p.Port.Type == intstr.String:
			one.name = p.Port.StrVal
		default:
			one.From, one.To = uint16(p.Port.IntVal), uint16(p.Port.IntVal)
			if p.EndPort != nil {
				one.To = uint16(*p.EndPort)
			}
		}
		out = append(out, one)
	}
	return out
}

// selectorOf returns a selector for pods. Without namespaces it selects only pods in
// home; without pods it selects all pods.
func selectorOf(home labels.Selector, namespaces, pods *metav1.LabelSelector) (s selector, err error) {
	s = selector{namespaces: home, objects: labels.Everything()}
	if namespaces != nil {
		s.namespaces, err = metav1.LabelSelectorAsSelector(namespaces)
	}
	if pods != nil && err == nil {
		s.objects, err = metav1.LabelSelectorAsSelector(pods)
	}
	if err != nil {
		return selector{}, err // selects nothing
	}
	return s, nil
}
