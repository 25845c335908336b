package compiler

import (
	"errors"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// errUnknown is for fields that are newer than mknetd, or not supported.
var errUnknown = errors.New("has a peer or protocol that mknet does not support")

var clusterActions = map[v1beta1.ClusterNetworkPolicyRuleAction]policy.Action{
	v1beta1.ClusterNetworkPolicyRuleActionAccept: policy.Allow,
	v1beta1.ClusterNetworkPolicyRuleActionDeny:   policy.Deny,
	v1beta1.ClusterNetworkPolicyRuleActionPass:   policy.Pass,
}

// clusterPolicy converts a ClusterNetworkPolicy. Its first matching rule decides.
func clusterPolicy(cnp *v1beta1.ClusterNetworkPolicy) *source {
	s := &source{
		key:      policy.Key{Kind: "ClusterNetworkPolicy", Name: cnp.Name},
		object:   reference(v1beta1.GroupVersion.String(), "ClusterNetworkPolicy", cnp),
		tier:     policy.TierAdmin,
		priority: cnp.Spec.Priority,
		rules:    map[policy.Direction][]rule{},
		groups:   map[string]selector{},
	}
	if cnp.Spec.Tier == v1beta1.BaselineTier {
		s.tier = policy.TierBaseline
	}
	var err error
	s.subject, err = clusterSelector(cnp.Spec.Subject.Namespaces, cnp.Spec.Subject.Pods)
	if err != nil {
		s.errs = append(s.errs, fmt.Errorf("spec.subject: %w", err))
		return s
	}
	for _, r := range cnp.Spec.Ingress {
		var from []v1beta1.ClusterNetworkPolicyEgressPeer
		for _, p := range r.From {
			from = append(from, v1beta1.ClusterNetworkPolicyEgressPeer{Namespaces: p.Namespaces, Pods: p.Pods})
		}
		s.addClusterRule(policy.Ingress, clusterActions[r.Action], from, r.Protocols)
	}
	for _, r := range cnp.Spec.Egress {
		s.addClusterRule(policy.Egress, clusterActions[r.Action], r.To, r.Protocols)
	}
	return s
}

func (s *source) addClusterRule(
	d policy.Direction, action policy.Action,
	list []v1beta1.ClusterNetworkPolicyEgressPeer, protocols []v1beta1.ClusterNetworkPolicyProtocol,
) {
	to, peersErr := clusterPeers(list, action)
	ports, portsErr := clusterPorts(protocols)
	if err := errors.Join(peersErr, portsErr); err != nil {
		s.refuse(d, action, err)
		return
	}
	s.add(d, action, to, ports)
}

func clusterPeers(list []v1beta1.ClusterNetworkPolicyEgressPeer, action policy.Action) (out []peers, err error) {
	for _, peer := range list {
		var one peers
		var bad error
		switch {
		case peer.Networks != nil:
			one.cidrs, bad = parsePrefixes(peer.Networks)
		case peer.DomainNames != nil:
			one.domains, bad = clusterDomains(peer.DomainNames, action)
		case peer.Nodes != nil:
			one.selector.objects, bad = metav1.LabelSelectorAsSelector(peer.Nodes)
		default:
			one.selector, bad = clusterSelector(peer.Namespaces, peer.Pods)
		}
		out = append(out, one)
		err = errors.Join(err, bad)
	}
	return out, err
}

// clusterDomains converts domainNames. The API knows no difference between public and private
// addresses.
func clusterDomains(names []v1beta1.DomainName, action policy.Action) (out []policy.Domain, err error) {
	if action != policy.Allow { // a pod that knows the address needs no lookup
		return nil, errors.New("domainNames work only with the action Accept")
	}
	for _, name := range names {
		pattern, err := policy.ParseDomain(string(name))
		if err != nil {
			return nil, fmt.Errorf("domain name %.64q: %w", name, err)
		}
		out = append(out, policy.Domain{Pattern: pattern, Private: true})
	}
	return out, nil
}

func clusterSelector(namespaces *metav1.LabelSelector, pods *v1beta1.NamespacedPod) (selector, error) {
	switch {
	case namespaces != nil:
		return selectorOf(labels.Nothing(), namespaces, nil)
	case pods != nil:
		return selectorOf(labels.Nothing(), &pods.NamespaceSelector, &pods.PodSelector)
	}
	return selector{}, errUnknown
}

func clusterPorts(list []v1beta1.ClusterNetworkPolicyProtocol) (out []port, err error) {
	for _, p := range list {
		one := port{name: p.DestinationNamedPort, protocol: policy.AnyProtocol, PortRange: allPorts}
		var number *v1beta1.Port
		switch {
		case p.TCP != nil:
			one.protocol = policy.TCP
			number = p.TCP.DestinationPort
		case p.UDP != nil:
			one.protocol = policy.UDP
			number = p.UDP.DestinationPort
		case p.SCTP != nil:
			one.protocol = policy.SCTP
			number = p.SCTP.DestinationPort
		case one.name == "":
			return nil, errUnknown
		}
		if number != nil && number.Range != nil {
			one.PortRange = portRange(number.Range.Start, number.Range.End)
		} else if number != nil {
			one.PortRange = portRange(number.Number, number.Number)
		}
		out = append(out, one)
	}
	return out, nil
}
