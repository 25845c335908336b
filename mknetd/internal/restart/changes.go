package restart

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"os/exec"
	"reflect"
	"slices"

	"mknet/internal/linux/privdir"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/endpoint"
)

// change is a changed key, with its effect on the endpoints that it does not spare.
type change struct {
	key, harm, cure string
	spares          func(endpoint.Endpoint) bool
}

func changesOf(was, now settings) (all []change) {
	none := func(endpoint.Endpoint) bool { return false }
	if was.StateDir != now.StateDir {
		all = append(all, change{"stateDir", "would lose their network", "Set it back to " + was.StateDir, none})
	}
	if was.IPTables != now.IPTables {
		if before, after := was.flavour(), now.flavour(); before != after && before != "" && after != "" {
			all = append(all, change{"firewall", "would have rules in both flavours of iptables", "Set it back to " + before, none})
		}
	}
	switch {
	case was.Cluster && !now.Cluster:
		return append(all, change{"kubernetes.kubeconfig", "would lose the cluster's policies", "Set it again", none})
	case !was.Cluster && now.Cluster:
		return append(all, change{"kubernetes.kubeconfig", "are not part of the cluster, and would lose their policies", "Remove it", none})
	}
	if was.Children.Transit != now.Children.Transit || was.Children.Child != now.Children.Child && !now.Cluster {
		all = append(all, change{
			"childPool, transitPool", "have addresses that do not fit the new pools",
			fmt.Sprintf("Set them back to %s and %s", was.Children.Child, was.Children.Transit), now.fitsChildPools,
		})
	}
	if was.Children.Child6 != now.Children.Child6 && !now.Cluster {
		cure := "Remove it"
		if was.Children.Child6.IsValid() {
			cure = "Set it back to " + was.Children.Child6.String()
		}
		all = append(all, change{"childPool6", "have IPv6 addresses that do not fit the new pool", cure, now.fitsChildPool6})
	}
	if now.Cluster { // Kubernetes gives the range and the documents
		return all
	}
	if !reflect.DeepEqual(was.Pods, now.Pods) {
		all = append(all, change{"pools", "have addresses of a pool that gives them another gateway", "Keep the gateway, choose another prefix", now.fitsPodPools})
		all = append(all, change{
			"pools", "would lose their NetworkACL",
			"Set the pools back, and add the endpoints' subnet to its Attachment", keepsACL(was, now),
		})
	}
	if was.PolicyDir != now.PolicyDir {
		all = append(all, change{
			"policyDir", "would lose policies",
			fmt.Sprintf("Copy the files of %s to %s", was.PolicyDir, now.PolicyDir), keepsPolicies(was, now),
		})
	}
	return all
}

// flavour returns "nft" or "legacy", or nothing if iptables does not run. The start reports that.
func (s settings) flavour() string {
	version, err := exec.Command(cmp.Or(s.IPTables, "iptables"), "--version").Output()
	switch {
	case err != nil:
		return ""
	case bytes.Contains(version, []byte("nf_tables")):
		return "nft"
	}
	return "legacy"
}

// fitsChildPools returns false if the firewall, which matches whole pools, would take the
// endpoint for another kind, or if a new child could get its transit addresses.
func (s settings) fitsChildPools(ep endpoint.Endpoint) bool {
	switch {
	case ep.Mode.IsPod():
		mayShare := s.Cluster || (ep.Pool == "" && lists.IsJob(ep)) // such a job has a /30, like a child
		return !s.Children.Transit.Overlaps(ep.Subnet) && (mayShare || !s.Children.Child.Overlaps(ep.Subnet))
	case s.Cluster:
		return s.Children.Transit.Contains(ep.TransitHost)
	}
	slot, err := s.Children.SlotOf(ep.Address)
	return err == nil && s.Children.At(slot).TransitHost == ep.TransitHost
}

// fitsChildPool6 is fitsChildPools for IPv6. Running endpoints never gain an address.
func (s settings) fitsChildPool6(ep endpoint.Endpoint) bool {
	if ep.Mode.IsPod() {
		return !s.Children.Child6.Overlaps(ep.IPv6.Subnet)
	}
	return !ep.DualStack() || s.Children.Child6.Contains(ep.IPv6.Address) && endpoint.FirstAddress(s.Children.Child6) == ep.HostAddress6()
}

// fitsPodPools returns false if one address could become both a pod's and the host's.
func (s settings) fitsPodPools(ep endpoint.Endpoint) bool {
	return !slices.ContainsFunc(s.Pods, func(p endpoint.Pool) bool {
		clashes := func(prefix netip.Prefix, gateway netip.Addr, ip endpoint.IP) bool {
			return !ip.IsZero() && (gateway == ip.Address || gateway != ip.Gateway && prefix.Contains(ip.Gateway))
		}
		return clashes(p.Prefix, p.Gateway, ep.IP(endpoint.IPv4)) || clashes(p.Prefix6, p.Gateway6(), ep.IPv6)
	})
}

func keepsACL(was, now settings) func(endpoint.Endpoint) bool {
	state, err := privdir.Open(was.StateDir+"/policies", false)
	if err != nil { // there are no documents to lose
		return func(endpoint.Endpoint) bool { return true }
	}
	defer state.Close()
	before := policydir.Pools(was.Pods, was.Children.Child)
	return policydir.KeepsACL(state, before, policydir.Pools(now.Pods, now.Children.Child))
}

func keepsPolicies(was, now settings) func(endpoint.Endpoint) bool {
	state, err := privdir.Open(was.StateDir+"/policies", false)
	if err != nil { // there are no documents to lose
		return func(endpoint.Endpoint) bool { return true }
	}
	defer state.Close()
	return policydir.Keeps(now.PolicyDir, state, policydir.Pools(was.Pods, was.Children.Child))
}
