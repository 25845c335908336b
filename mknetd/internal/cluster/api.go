package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// lookForKind is how often mknetd checks if a missing kind is installed now.
const lookForKind = time.Minute

// clients call the API server. client-go's package kubernetes would double the size of
// mknetd, because it contains all kinds of objects.
type clients struct{ core, networking, policy, documents rest.Interface }

// connect reads the API server's address and credentials, but makes no call. With an
// empty path it uses the service account of mknetd's pod.
func connect(kubeconfig string) (c clients, err error) {
	var cfg *rest.Config
	if kubeconfig == "" {
		cfg, err = rest.InClusterConfig()
	} else {
		cfg, err = clientcmd.BuildConfigFromFlags("", kubeconfig)
	}
	if err != nil {
		return c, fmt.Errorf("kubernetes: %w", err)
	}
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return eitherVersion{next} })
	scheme := runtime.NewScheme()
	client := func(path string, version schema.GroupVersion, add func(*runtime.Scheme) error) (rest.Interface, error) {
		if err := add(scheme); err != nil {
			return nil, err
		}
		metav1.AddToGroupVersion(scheme, version)
		own := rest.CopyConfig(cfg)
		own.APIPath, own.GroupVersion = path, &version
		own.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
		own.ContentType, own.AcceptContentTypes = runtime.ContentTypeProtobuf, runtime.ContentTypeProtobuf+","+runtime.ContentTypeJSON
		own.UserAgent = "mknetd"
		return rest.RESTClientFor(own)
	}
	if c.core, err = client("/api", corev1.SchemeGroupVersion, corev1.AddToScheme); err == nil {
		c.networking, err = client("/apis", networkingv1.SchemeGroupVersion, networkingv1.AddToScheme)
	}
	if err == nil {
		c.policy, err = client("/apis", schema.GroupVersion(v1beta1.GroupVersion), addClusterPolicies)
	}
	if err == nil {
		// Package policy reads these itself, from JSON.
		asJSON, _ := runtime.SerializerInfoForMediaType(serializer.NewCodecFactory(scheme).SupportedMediaTypes(), runtime.ContentTypeJSON)
		asJSON.Serializer = unstructured.UnstructuredJSONScheme
		own, version := rest.CopyConfig(cfg), schema.FromAPIVersionAndKind(policy.APIVersion, "").GroupVersion()
		own.APIPath, own.GroupVersion, own.UserAgent = "/apis", &version, "mknetd"
		own.NegotiatedSerializer = serializer.NegotiatedSerializerWrapper(asJSON)
		c.documents, err = rest.RESTClientFor(own)
	}
	return c, err
}

// mirror watches the objects of one kind. It stores only their UIDs, to find those that
// a new list no longer has.
type mirror struct {
	set    func(metav1.Object)
	remove func(types.UID)
	known  map[types.UID]bool
	synced chan struct{} // closed after the first list
	node   string        // only its pods keep their allow lists
}

// follow calls set and remove, one at a time, until ctx ends. It closes the channel
// after the first list.
func (n *Node) follow(ctx context.Context, client rest.Interface, resource string, kind runtime.Object, which fields.Selector, set func(metav1.Object), remove func(types.UID)) <-chan struct{} {
	m := &mirror{set: set, remove: remove, known: map[types.UID]bool{}, synced: make(chan struct{}), node: n.cfg.Node}
	n.reflect(ctx, resource, cache.NewListWatchFromClient(client, resource, metav1.NamespaceAll, which), kind, m)
	return m.synced
}

// reflect keeps a store equal to the API server's objects until ctx ends.
func (n *Node) reflect(ctx context.Context, resource string, source cache.ListerWatcher, kind runtime.Object, store cache.TransformingStore) {
	log := logr.FromSlogHandler(n.log.With(slog.String("resource", resource)).Handler())
	r := cache.NewReflectorWithOptions(source, kind, store, cache.ReflectorOptions{Name: "mknetd", Logger: &log})
	n.work.Go(func() { r.RunWithContext(klog.NewContext(ctx, log)) })
}

// followIfInstalled watches policies of a kind that is not a part of Kubernetes. If the
// cluster does not have it, it waits until the kind is installed.
func (n *Node) followIfInstalled(ctx context.Context, client rest.Interface, resource string, kind runtime.Object, set func(metav1.Object), remove func(types.UID)) <-chan struct{} {
	listed := make(chan struct{})
	n.work.Go(func() {
		known := sync.OnceFunc(func() { close(listed) })
		for last := ""; ; {
			err := client.Get().Resource(resource).Param("limit", "1").Do(ctx).Error()
			pause := firstRetry
			switch {
			case err == nil:
				if wait(ctx, n.follow(ctx, client, resource, kind, fields.Everything(), set, remove)) {
					known()
				}
				return
			case apierrors.IsNotFound(err):
				known()
				pause = lookForKind
			case err.Error() != last:
				n.log.Error("cannot read policies, trying again", "resource", resource, "err", err)
				last = err.Error()
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return
			}
		}
	})
	return listed
}

// wait returns true after all channels were closed or sent a value, and false if ctx ends.
func wait(ctx context.Context, all ...<-chan struct{}) bool {
	for _, c := range all {
		select {
		case <-c:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Add and the methods below implement cache.TransformingStore.
func (m *mirror) Add(object any) error {
	o := object.(metav1.Object)
	m.known[o.GetUID()] = true
	m.set(o)
	return nil
}

func (m *mirror) Update(object any) error { return m.Add(object) }

func (m *mirror) Delete(object any) error {
	uid := object.(metav1.Object).GetUID()
	delete(m.known, uid)
	m.remove(uid)
	return nil
}

func (m *mirror) Replace(list []any, _ string) error {
	gone := m.known
	m.known = make(map[types.UID]bool, len(list))
	for _, object := range list {
		delete(gone, object.(metav1.Object).GetUID())
	}
	for uid := range gone {
		m.remove(uid)
	}
	for _, object := range list {
		_ = m.Add(object) // never fails
	}
	select {
	case <-m.synced:
	default:
		close(m.synced)
	}
	return nil
}

func (m *mirror) Resync() error { return nil }

// Transformer removes the parts of objects that mknetd does not read, to save memory.
func (m *mirror) Transformer() cache.TransformFunc {
	return func(object any) (any, error) {
		if o, ok := object.(metav1.Object); ok {
			o.SetManagedFields(nil)
		}
		pod, ok := object.(*corev1.Pod)
		if !ok {
			return object, nil
		}
		spec := corev1.PodSpec{NodeName: pod.Spec.NodeName, HostNetwork: pod.Spec.HostNetwork, RuntimeClassName: pod.Spec.RuntimeClassName}
		for _, c := range pod.Spec.InitContainers {
			spec.InitContainers = append(spec.InitContainers, corev1.Container{Ports: c.Ports, RestartPolicy: c.RestartPolicy})
		}
		for _, c := range pod.Spec.Containers {
			spec.Containers = append(spec.Containers, corev1.Container{Ports: c.Ports})
		}
		all := pod.Annotations
		pod.Annotations = nil
		for key, text := range all {
			if key == corev1.MirrorPodAnnotationKey || spec.NodeName == m.node && likeAllowKey.MatchString(key) {
				metav1.SetMetaDataAnnotation(&pod.ObjectMeta, key, text)
			}
		}
		pod.Spec, pod.Status = spec, corev1.PodStatus{Phase: pod.Status.Phase, PodIPs: pod.Status.PodIPs}
		return pod, nil
	}
}
