// Package kube makes objects of Kubernetes for tests, and has an enforcer in memory. It needs no root.
package kube

import (
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"
	"sigs.k8s.io/yaml"

	"mknet/spec/policy"
)

// Kinds has the kinds that mknetd watches, by resource.
var Kinds = map[string]metav1.TypeMeta{
	"nodes": {APIVersion: "v1", Kind: "Node"}, "pods": {APIVersion: "v1", Kind: "Pod"}, "namespaces": {APIVersion: "v1", Kind: "Namespace"},
	"services":               {APIVersion: "v1", Kind: "Service"},
	"networkpolicies":        {APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"},
	"clusternetworkpolicies": {APIVersion: "policy.networking.k8s.io/v1alpha2", Kind: "ClusterNetworkPolicy"},
	"networkacls":            {APIVersion: policy.APIVersion, Kind: "NetworkACL"},
	"securitygroups":         {APIVersion: policy.APIVersion, Kind: "SecurityGroup"}, "attachments": {APIVersion: policy.APIVersion, Kind: "Attachment"},
}

// Read reads YAML, and panics at a fault.
func Read(text string, into any) {
	if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
		panic(fmt.Sprintf("%s: %v", text, err))
	}
}

func Meta(kind, namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(kind + namespace + name), ResourceVersion: "7"}
}

func NetworkPolicy(namespace, name, spec string) *networkingv1.NetworkPolicy {
	np := &networkingv1.NetworkPolicy{TypeMeta: Kinds["networkpolicies"], ObjectMeta: Meta("policy", namespace, name)}
	Read(spec, &np.Spec)
	return np
}

func AdminPolicy(name, spec string) *v1beta1.ClusterNetworkPolicy {
	cnp := &v1beta1.ClusterNetworkPolicy{TypeMeta: Kinds["clusternetworkpolicies"], ObjectMeta: Meta("admin", "", name)}
	Read("{tier: Admin, priority: 1, "+spec+"}", &cnp.Spec)
	return cnp
}

// RemotePod has the port "http" with the number i, and a label for each bit of i.
func RemotePod(i int) *corev1.Pod {
	pod := &corev1.Pod{TypeMeta: Kinds["pods"], ObjectMeta: Meta("pod", "tenant", fmt.Sprint(i))}
	pod.Labels = map[string]string{}
	for bit := range 16 {
		pod.Labels[fmt.Sprint("bit", bit)] = fmt.Sprint(i >> bit & 1)
	}
	pod.Spec = corev1.PodSpec{NodeName: "there", Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: int32(i)}}}}}
	pod.Status.PodIP = fmt.Sprintf("10.200.%d.%d", i>>8, i&255)
	pod.Status.PodIPs = []corev1.PodIP{{IP: pod.Status.PodIP}}
	return pod
}

// Items formats the numbers from 0 to n-1 as a YAML list.
func Items(n int, format string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return "[" + strings.Join(list, ",") + "]"
}

func Document(kind policy.Kind, name, spec string) *unstructured.Unstructured {
	o := &unstructured.Unstructured{}
	Read(fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: %s, uid: %[2]s-%[3]s, resourceVersion: '9'}, spec: %s}", policy.APIVersion, kind, name, spec), &o.Object)
	return o
}

func Annotated(pod *corev1.Pod, keysAndTexts ...string) *corev1.Pod {
	pod = pod.DeepCopy()
	pod.Annotations = map[string]string{}
	for i := 0; i < len(keysAndTexts); i += 2 {
		pod.Annotations[keysAndTexts[i]] = keysAndTexts[i+1]
	}
	return pod
}

// EgressPolicy is a policy of the namespace "tenant". It takes JSON, because YAML is slow.
func EgressPolicy(name, subject, rules string) *networkingv1.NetworkPolicy {
	np := &networkingv1.NetworkPolicy{TypeMeta: Kinds["networkpolicies"], ObjectMeta: Meta("policy", "tenant", name)}
	if err := json.Unmarshal([]byte(`{"policyTypes":["Egress"],"podSelector":`+subject+`,"egress":`+rules+`}`), &np.Spec); err != nil {
		panic(err)
	}
	return np
}

func Repeated(n int, text string) string { return "[" + strings.Repeat(text+",", n-1) + text + "]" }

func WithHoles(n int) string {
	return `[{"to":[{"ipBlock":{"cidr":"::/0","except":` + Items(n, `"2001:db8:%x:1::/64"`) + `}}],"ports":[{"port":443},{"port":443,"protocol":"UDP"}]}]`
}

// LocalPod is a pod of the tenant on this node, with a label of its own.
func LocalPod(i int) *corev1.Pod {
	pod := RemotePod(1 + i)
	pod.Spec.NodeName, pod.Labels["number"] = "here", fmt.Sprint(i)
	return pod
}

// OnlyFor gives a LocalPod rules that differ from those of all others.
func OnlyFor(i int) *networkingv1.NetworkPolicy {
	return EgressPolicy(fmt.Sprint("only-", i), fmt.Sprintf(`{"matchLabels":{"number":"%d"}}`, i), fmt.Sprintf(`[{"ports":[{"port":%d}]}]`, 1000+i))
}

// Copies returns equal policies, each newer than the one before it.
func Copies(n int, np *networkingv1.NetworkPolicy) (all []*networkingv1.NetworkPolicy) {
	for i := range n {
		one := *np
		one.ObjectMeta = Meta("policy", np.Namespace, fmt.Sprintf("%s-%06d", np.Name, i))
		all = append(all, &one)
	}
	return all
}

// Dimensions make egress rules with n elements of one kind.
var Dimensions = map[string]func(n int) string{
	"exceptions":     WithHoles,
	"CIDRs":          func(n int) string { return `[{"to":` + Items(n, `{"ipBlock":{"cidr":"2001:db8:%x::/64"}}`) + `}]` },
	"equal CIDRs":    func(n int) string { return `[{"to":` + Repeated(n, `{"ipBlock":{"cidr":"10.0.0.0/8"}}`) + `}]` },
	"faulty CIDRs":   func(n int) string { return `[{"to":` + Repeated(n, `{"ipBlock":{"cidr":"010.0.0.0/8"}}`) + `}]` },
	"rules":          func(n int) string { return Repeated(n, `{"to":[{"podSelector":{}}]}`) },
	"ports":          func(n int) string { return `[{"to":[{"podSelector":{}}],"ports":` + Items(n, `{"port":%d}`) + `}]` },
	"named ports":    func(n int) string { return `[{"ports":` + Items(n, `{"port":"p%d"}`) + `}]` },
	"one named port": func(n int) string { return `[{"ports":` + Repeated(n, `{"port":"http"}`) + `}]` },
	"selectors": func(n int) string {
		return `[{"to":` + Items(n, `{"podSelector":{"matchExpressions":[{"key":"k%d","operator":"DoesNotExist"}]}}`) + `}]`
	},
	"values": func(n int) string {
		return `[{"to":[{"podSelector":{"matchExpressions":[{"key":"k","operator":"NotIn","values":` + Items(n, `"v%d"`) + `}]}}]}]`
	},
}

func Entries(n int, format string) string { return strings.Trim(Items(n, format), "[]") }

func Namespace(name, team string) *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("namespace " + name), Labels: map[string]string{corev1.LabelMetadataName: name, "team": team}}}
}
