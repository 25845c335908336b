package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// podWait is how long an ADD waits for its pod's policies. It leaves mk-cni enough time
// to make the endpoint.
const podWait = 10 * time.Second

// pods are this node's pods with active policies.
type pods struct {
	mu      sync.Mutex
	known   map[types.UID]knownPod // by podKey
	changed chan struct{}          // closed at the next change
}

type knownPod struct {
	object types.UID
	class  string // runtimeClassName
}

// podKey returns the key by which an ADD finds the pod. A static pod has one UID in kubelet
// and another in the API server.
func podKey(pod metav1.Object) string {
	if uid := pod.GetAnnotations()[corev1.MirrorPodAnnotationKey]; uid != "" {
		return enforcer.StaticPod(pod.GetNamespace(), pod.GetName(), uid)
	}
	return string(pod.GetUID())
}

func (p *pods) set(pod *corev1.Pod) {
	k := knownPod{object: pod.UID}
	if class := pod.Spec.RuntimeClassName; class != nil {
		k.class = *class
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.known[types.UID(podKey(pod))] = k
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *pods) remove(object types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.known, func(_ types.UID, k knownPod) bool { return k.object == object })
}

func (p *pods) findLocked(pod endpoint.Pod) (k knownPod, known bool) {
	if k, known = p.known[types.UID(pod.UID)]; !known {
		k, known = p.known[types.UID(enforcer.StaticPod(pod.Namespace, pod.Name, pod.UID))]
	}
	return k, known
}

// reference has the API server's UID of the pod, without which `kubectl describe` hides an Event.
func (p *pods) reference(pod endpoint.Pod) corev1.ObjectReference {
	p.mu.Lock()
	defer p.mu.Unlock()
	k, _ := p.findLocked(pod)
	return reference("v1", "Pod", &metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: cmp.Or(k.object, types.UID(pod.UID))})
}

// Admit waits until the pod's policies are active, and returns the pod's mode. Pods
// without UID are not from Kubernetes.
func (n *Node) Admit(ctx context.Context, pod endpoint.Pod) (endpoint.Mode, error) {
	if pod.UID == "" {
		return endpoint.Veth, nil
	}
	late := time.NewTimer(podWait)
	defer late.Stop()
	for {
		n.pods.mu.Lock()
		k, known := n.pods.findLocked(pod)
		changed := n.pods.changed
		n.pods.mu.Unlock()
		if known {
			if slices.Contains(n.cfg.ChildClasses, k.class) {
				return endpoint.Multikernel, nil
			}
			return endpoint.Veth, nil
		}
		select {
		case <-changed:
		case <-late.C:
			return "", api.Retryablef(api.Unavailable, "pod %s/%s with UID %s: the API server has not told mknetd about it within %s, so its policies are not known. If it is a static pod, kubelet's log says why its mirror pod is refused, for example by PodSecurity", pod.Namespace, pod.Name, pod.UID, podWait)
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}
