package cluster

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/spec/policy"
	"mknet/spec/privdir"
	"mknet/tests/lab/netlab"
	"mknet/tests/slow/compat/sample"
)

// The files are from the release's TestPodAndChildReachAnotherNode. They are in gob, which
// silently skips a field that was renamed.
func TestFilesOfTheRelease(t *testing.T) {
	dir, err := privdir.Open(sample.Copy(t, "7b88051")+"/kubernetes", false)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	n, err := Open(Config{Kubeconfig: serve(t).kubeconfig(t), Node: "here"}, dir, logger(t))
	if err != nil {
		t.Fatal(err)
	}
	if own, others := n.Remembered(); own != here.Range || len(others) != 1 || others[0] != there.Range {
		t.Errorf("ranges %s and %s", own, others)
	}
	k := newKernel()
	if err := n.Enforce(k); err != nil {
		t.Fatal(err)
	}
	client := strings.Join(n.policies.addresses[netip.MustParseAddr(podThere)].groups, " ")
	rules := k.pods["web"].rules
	if len(rules) != 1 || rules[0].Direction != policy.Ingress || rules[0].Default != policy.Deny || len(rules[0].List) != 1 || !strings.Contains(client, rules[0].List[0].Groups[0]) {
		t.Errorf("got %+v, want ingress from the groups %s only", k.pods, client)
	}
}

// Damaged copies of the policies open no pod, with or without the API server.
func TestUnreadableStoredPolicies(t *testing.T) {
	s, n, add := startNode(t)
	pod, ns := add("web", "")
	server := netlab.ServeTCP(t, ns, pod.Address.String()+":80")
	netlab.MustConnect(t, n.Internet, server)
	s.tell("ADDED", "networkpolicies", &networkingv1.NetworkPolicy{
		TypeMeta:   metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "closed", UID: "policy", ResourceVersion: "5"},
		Spec:       networkingv1.NetworkPolicySpec{PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}},
	})
	eventually(t, "the pod is closed", func() bool { return netlab.Closed(n.Internet, server) })
	flows := netlab.NewFlows(t)
	flows.Forbid("other node to pod", n.Internet, ns, server)
	waits := func() bool {
		h, err := n.Client(t).Health(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range h.Causes {
			if strings.Contains(c.Message, "no endpoint can start") || c.Code == "no-data-path" {
				return true
			}
		}
		return false
	}

	n.Stop(t)
	netlab.Run(t, "truncate", "-s1", n.Dir+"/state/kubernetes/"+podsFile, n.Dir+"/state/policies/accepted.json")
	netlab.Run(t, "chmod", "600", n.Dir+"/state/policies/accepted.json")
	n.Start(t)
	eventually(t, "the API server's policies are active", func() bool { return !waits() })
	flows.Wait()

	n.Kill(t)
	s.Close()
	netlab.Run(t, "truncate", "-s1", n.Dir+"/state/kubernetes/"+podsFile)
	n.Start(t)
	if !waits() {
		t.Error("health does not say that mknetd waits for the policies")
	}
	flows.Stop()
}

// A release without IPv6 reads these files after a rollback. It panics at an IPv6 address.
func TestStoredPoliciesKeepIPv6Apart(t *testing.T) {
	dir, err := privdir.Open(t.TempDir()+"/kubernetes", true)
	netlab.Must(t, err)
	defer dir.Close()
	n := &Node{cfg: Config{Node: "here"}, dir: dir, log: logger(t)}
	netlab.Must(t, n.Enforce(newKernel()))
	np := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "a", UID: "a"}}
	read("{ingress: [{}, {from: [{podSelector: {}}, {ipBlock: {cidr: 'fd00::/8', except: ['fd00::/64']}}]}]}", &np.Spec)
	remote := tablePods["db"].DeepCopy()
	remote.Spec.NodeName = "there"
	for _, o := range []metav1.Object{np, remote, tablePods["web"]} {
		settle(n.policies).Set(o)
	}
	save(n, podsFile, n.policies.pods())
	save(n, addressesFile, n.policies.others()...)

	var old struct {
		Rules map[string][]struct {
			List []struct {
				CIDRs  []netip.Prefix
				Ranges []policy.AddressRange
			}
		}
	}
	var addresses savedAddresses
	netlab.Must(t, errors.Join(n.read(podsFile, &old), n.read(addressesFile, &addresses)))
	if got := fmt.Sprint(old.Rules["web"], slices.Collect(maps.Values(addresses))); got != "[{[{[0.0.0.0/0] []} {[] []}]}] [[10.0.0.2]]" {
		t.Errorf("such a release reads %s", got)
	}
	k := newKernel()
	netlab.Must(t, n.Enforce(k))
	if six := addressOf(remote, packet{ipv6: true}); len(k.groups[six]) != 1 || len(k.pods["web"].rules[0].List[1].Ranges6) != 1 {
		t.Errorf("IPv6 is lost after a restart: %+v", k)
	}
}
