package compiler

import (
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
	"mknet/tests/lab/kube"
)

func TestDomainNames(t *testing.T) {
	k, cnp := newKernel(), &v1beta1.ClusterNetworkPolicy{}
	p := newSettled("here", k, logger(t))
	kube.Read(`spec: {tier: Admin, priority: 0, subject: {namespaces: {}}, egress: [
  {action: Accept, to: [{domainNames: [Example.org., "*.example.com"]}], protocols: [{tcp: {destinationPort: {number: 443}}}]},
  {action: Deny, to: [{domainNames: [example.net]}]}]}`, cnp)
	p.Set(cnp)
	p.Set(tablePods["web"])
	rules := k.Pods["web"].Rules[0].List
	want := []policy.Domain{{Pattern: "example.org", Private: true}, {Pattern: "*.example.com", Private: true}}
	if r := rules[0]; !slices.Equal(r.Domains, want) || r.Action != policy.Allow || r.Ports[0].From != 443 || len(r.CIDRs) > 0 {
		t.Errorf("the Accept rule is %+v", r)
	}
	if k.passes(parse("web>9.9.9.9:tcp/80")) || len(clusterPolicy(cnp).errs) != 1 {
		t.Errorf("a pod evades a Deny by name if it knows the address; want all denied and an Event: %+v", rules[1])
	}
}

func TestDNSPod(t *testing.T) {
	k := newKernel()
	p := newSettled("here", k, logger(t))
	p.DropRestored()
	for _, at := range [][3]string{
		{"tenant", "10.0.0.1", "kube-dns"},
		{"kube-system", "10.0.0.0", "coredns"},
		{"kube-system", "10.0.0.2", "kube-dns"},
		{"kube-system", "10.0.0.3", "kube-dns"},
	} {
		pod := &corev1.Pod{}
		kube.Read("{metadata: {namespace: "+at[0]+", uid: "+at[1]+", labels: {k8s-app: "+at[2]+"}}, status: {podIPs: [{ip: 'fd00::1'}, {ip: "+at[1]+"}]}}", pod)
		p.Set(pod)
	}
	p.Remove("10.0.0.2")
	restarted := newKernel()
	newSettled("here", restarted, logger(t)).Restore(p.podSnapshot(), p.addressSnapshot())
	if want := netip.MustParseAddr("10.0.0.3"); k.DNSPod != want || restarted.DNSPod != want {
		t.Errorf("the DNS pod is %s, and %s after a restart; want %s", k.DNSPod, restarted.DNSPod, want)
	}
}
