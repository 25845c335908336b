package compiler

import (
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
)

// wantMessage demands one fault with these words, or none without words.
func wantMessage(t *testing.T, input any, faults map[Fault]bool, words string) {
	t.Helper()
	if len(faults) != min(len(words), 1) || !strings.Contains(fmt.Sprint(faults), words) {
		t.Errorf("%v: got the faults %v, want %q", input, faults, words)
	}
}

func TestSimilarKeysAreReportedAndCloseNothing(t *testing.T) {
	p, k := tenantCluster(0)
	for _, key := range []string{
		"k8s.mknet.internal/allow", "mknet.io/egress", "mknet/audit", "allow.mknet.internal/names",
		"kmnet.internal/allow", "mk_net.allow", "mkent.interal/alow", "k8s.mknet.io/Allow-List",
	} {
		pod := kube.Annotated(kube.LocalPod(0), key, "example.org")
		p.Set(pod)
		wantMessage(t, key, p.Faults(), "OPEN: mknet ignores the annotation "+key)
		if !leaves(k, pod, 80) {
			t.Errorf("%s closes a pod that 0.5 left open", key)
		}
		p.Set(kube.Annotated(pod, key, "example.org", allowKey, ""))
		wantMessage(t, key, p.Faults(), key+": it reads")

		pod = kube.LocalPod(0)
		pod.Labels[key] = ""
		p.Set(pod)
		wantMessage(t, key, p.Faults(), "the label "+key)
		p.Remove(pod.UID)
		wantFaults(t, p)
	}
	for _, key := range []string{
		"kubernetes.io/egress-bandwidth", "checksum/mknet-allow", "mknet.example.org/owner", "meet.example/allow",
		"pod-security.kubernetes.io/audit", "corp.internal/allow", "payment.internal/audit",
	} {
		p.Set(kube.Annotated(kube.LocalPod(0), key, ""))
		wantMessage(t, key, p.Faults(), "")
	}
}

func TestSlipOfANamespaceReachesItsOpenPods(t *testing.T) {
	type keys = map[string]string
	p, _ := tenantCluster(1)
	p.Set(kube.Annotated(kube.LocalPod(1), allowKey, ""))
	for _, c := range []struct {
		annotations, labels keys
		fault               string
	}{
		{keys{allowKey: "example.org"}, nil, "the annotation " + allowKey + " on a Namespace"},
		{keys{requireListLabel: "true"}, nil, "the annotation " + requireListLabel},
		{nil, keys{allowKey: ""}, "the label " + allowKey},
		{nil, keys{requireListLabel: "ture"}, "has no list"},
		{nil, keys{requireListLabel: "false"}, ""},
	} {
		meta := metav1.ObjectMeta{Name: "tenant", UID: "tenant", Annotations: c.annotations, Labels: c.labels}
		p.Set(&corev1.Namespace{ObjectMeta: meta})
		wantMessage(t, c, p.Faults(), c.fault)
	}
}

func TestChartWarnsOfTheSameKeys(t *testing.T) {
	manifest, err := os.ReadFile("../../../../../deploy/mknet.yaml")
	netlab.Must(t, err)
	netlab.Contains(t, string(manifest), "r'"+similarKey().String()+"'", requireListLabel, auditKey)
}

func TestModeOfAList(t *testing.T) {
	p, _ := tenantCluster(0)
	for _, c := range []struct {
		annotations           []string
		audits, needsResolver bool
		fault                 string
	}{
		{[]string{allowKey, "example.org", auditKey, "true"}, true, true, ""},
		{[]string{allowKey, "192.0.2.9", auditKey, "True\r\n"}, true, true, ""},
		{[]string{auditKey, "true"}, true, true, ""},
		{[]string{allowKey, "example.org:0", auditKey, "true"}, true, true, "would be closed"},
		{[]string{allowKey, "example.org", auditKey, "false"}, false, true, ""},
		{[]string{allowKey, "192.0.2.9"}, false, false, ""},
		{[]string{allowKey, ""}, false, false, ""},
		{[]string{auditKey, "false"}, false, false, "no list"},
		{[]string{allowKey, "example.org", auditKey, "flase"}, false, false, `is closed: mknet.internal/audit is "flase"`},
		{[]string{allowKey, "example.org", auditKey, ""}, false, false, "is closed"},
		{[]string{allowKey, "example.org", auditKey + ".a", "true"}, false, false, "is closed"},
	} {
		pod := kube.Annotated(kube.LocalPod(0), c.annotations...)
		p.Set(pod)
		wantMessage(t, c.annotations, p.Faults(), c.fault)
		rules := p.members[pod.UID].tenant.lists[allowSlot].rules
		needsResolver := len(p.FaultsWithoutResolver()) > 0
		if rules.Audit != c.audits || rules.Reject == c.audits || needsResolver != c.needsResolver {
			t.Errorf("%+v: got %+v, and needsResolver is %v", c, rules, needsResolver)
		}
	}
}
