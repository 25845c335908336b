package controller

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

	"mknet/mknetd/internal/optional/cluster/compiler"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// podWait is how long an ADD waits for its pod's policies. It leaves mk-cni enough time
// to make the endpoint.
const podWait = 10 * time.Second

// pods are this node's pods with active policies.
type pods struct {
	mu      sync.Mutex
	known   map[types.UID]knownPod // by compiler.PodKey
	changed chan struct{}          // closed at the next change
}

type knownPod struct {
	object types.UID
	class  string // runtimeClassName
}

func newPods() pods {
	return pods{known: map[types.UID]knownPod{}, changed: make(chan struct{})}
}

func (c *Controller) setPod(o metav1.Object) {
	pod := o.(*corev1.Pod)
	c.Set(pod)
	if pod.Spec.NodeName == c.cfg.Node {
		c.pods.set(pod)
	}
}

func (c *Controller) removePod(uid types.UID) {
	c.pods.remove(uid)
	c.Remove(uid)
	c.removeClaims(uid)
}

func (p *pods) set(pod *corev1.Pod) {
	k := knownPod{object: pod.UID}
	if class := pod.Spec.RuntimeClassName; class != nil {
		k.class = *class
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.known[types.UID(compiler.PodKey(pod))] = k
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *pods) remove(object types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.known, func(_ types.UID, k knownPod) bool { return k.object == object })
}

func (p *pods) findLocked(pod endpoint.Pod) (k knownPod, known bool) {
	k, known = p.known[types.UID(pod.UID)]
	if !known {
		k, known = p.known[types.UID(kubepod.StaticKey(pod.Namespace, pod.Name, pod.UID))]
	}
	return k, known
}

// Admit waits until the pod's policies are active, and returns the pod's mode. Pods
// without UID are not from Kubernetes.
func (c *Controller) Admit(ctx context.Context, pod endpoint.Pod) (endpoint.Mode, error) {
	if pod.UID == "" {
		return endpoint.Veth, nil
	}
	late := time.NewTimer(podWait)
	defer late.Stop()
	for {
		c.pods.mu.Lock()
		k, known := c.pods.findLocked(pod)
		changed := c.pods.changed
		c.pods.mu.Unlock()
		if known {
			if slices.Contains(c.cfg.ChildClasses, k.class) {
				return endpoint.Multikernel, nil
			}
			return endpoint.Veth, nil
		}
		select {
		case <-changed:
		case <-late.C:
			return "", api.Retryablef(api.Unavailable,
				"pod %s/%s with UID %s: the API server has not told mknetd about it within %s, "+
					"so its policies are not known. If it is a static pod, kubelet's log says "+
					"why its mirror pod is refused, for example by PodSecurity",
				pod.Namespace, pod.Name, pod.UID, podWait)
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}

// Reference has the API server's UID of the pod, without which `kubectl describe` hides an Event.
func (c *Controller) Reference(pod endpoint.Pod) corev1.ObjectReference {
	c.pods.mu.Lock()
	defer c.pods.mu.Unlock()
	k, _ := c.pods.findLocked(pod)
	uid := cmp.Or(k.object, types.UID(pod.UID))
	return corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: uid}
}
