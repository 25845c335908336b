package compiler

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"mknet/spec/policy"
)

// networkPolicy converts a NetworkPolicy. Its rules only allow; a direction without
// rules denies everything.
func networkPolicy(np *networkingv1.NetworkPolicy) *source {
	s := &source{
		key:    policy.Key{Kind: "NetworkPolicy", Name: np.Namespace + "/" + np.Name},
		object: reference(networkingv1.SchemeGroupVersion.String(), "NetworkPolicy", np),
		tier:   policy.TierNetwork,
		rules:  map[policy.Direction][]rule{},
		groups: map[string]selector{},
	}
	home := labels.SelectorFromSet(labels.Set{corev1.LabelMetadataName: np.Namespace})
	var err error
	s.subject, err = selectorOf(home, nil, &np.Spec.PodSelector)
	if err != nil {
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
	for _, kind := range policyTypes(&np.Spec) {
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

// policyTypes returns the directions in which a policy isolates its pods.
func policyTypes(spec *networkingv1.NetworkPolicySpec) []networkingv1.PolicyType {
	switch {
	case len(spec.PolicyTypes) > 0:
		return sorted(slices.Clone(spec.PolicyTypes))
	case len(spec.Egress) > 0:
		return []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress}
	}
	return []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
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
			err = cmp.Or(err, bad, worse)
			if len(whole) > 0 && len(holes) > 0 {
				one.ranges = policy.RangeOf(whole[0]).Without(holes)
			} else {
				one.cidrs = whole
			}
		} else {
			var bad error
			one.selector, bad = selectorOf(home, peer.NamespaceSelector, peer.PodSelector)
			err = cmp.Or(err, bad)
		}
		out = append(out, one)
	}
	return out, err
}

// networkPorts leaves out repetitions, because those of a name would multiply each other.
func networkPorts(list []networkingv1.NetworkPolicyPort) (out []port) {
	seen := map[port]bool{}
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
			one.PortRange = portRange(p.Port.IntVal, p.Port.IntVal)
			if p.EndPort != nil {
				one.To = uint16(*p.EndPort)
			}
		}
		if !seen[one] {
			seen[one] = true
			out = append(out, one)
		}
	}
	return out
}
