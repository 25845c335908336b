// Package kubeapi calls the API server of Kubernetes, and watches its objects without a cache of them.
package kubeapi

import (
	"fmt"
	"log/slog"
	"net/http"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// Client has one client for each API group. client-go's package kubernetes would double the size
// of mknetd, because it contains all kinds of objects.
type Client struct {
	Core       rest.Interface
	Networking rest.Interface // NetworkPolicies
	Policy     rest.Interface // ClusterNetworkPolicies
	Documents  rest.Interface // mknet's own kinds, as unstructured objects

	// Config says where the API server is. Do not change it.
	Config *rest.Config

	log     *slog.Logger
	watches sync.WaitGroup
}

// Connect reads the API server's address and credentials, but makes no call. With an
// empty path it uses the service account of mknetd's pod.
func Connect(kubeconfig string, log *slog.Logger) (*Client, error) {
	cfg, err := readConfig(kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	cfg.UserAgent = "mknetd"
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return eitherVersion{next} })

	scheme := runtime.NewScheme()
	kinds := runtime.NewSchemeBuilder(corev1.AddToScheme, networkingv1.AddToScheme, addClusterPolicies)
	if err := kinds.AddToScheme(scheme); err != nil {
		return nil, err
	}
	codecs := serializer.NewCodecFactory(scheme)

	c := &Client{Config: cfg, log: log}
	c.Core, err = typedClient(cfg, "/api", corev1.SchemeGroupVersion, codecs)
	if err != nil {
		return nil, err
	}
	c.Networking, err = typedClient(cfg, "/apis", networkingv1.SchemeGroupVersion, codecs)
	if err != nil {
		return nil, err
	}
	c.Policy, err = typedClient(cfg, "/apis", schema.GroupVersion(v1beta1.GroupVersion), codecs)
	if err != nil {
		return nil, err
	}
	c.Documents, err = documentClient(cfg, codecs)
	return c, err
}

// CheckKubeconfig returns an error if the file, or a certificate that it names, is unusable. It calls no server.
func CheckKubeconfig(path string) error {
	cfg, err := readConfig(path)
	if err == nil {
		_, err = rest.TLSConfigFor(cfg)
	}
	return err
}

func readConfig(kubeconfig string) (*rest.Config, error) {
	if kubeconfig == "" {
		return rest.InClusterConfig()
	}
	return clientcmd.BuildConfigFromFlags("", kubeconfig)
}

func typedClient(
	cfg *rest.Config, path string, version schema.GroupVersion, codecs serializer.CodecFactory,
) (rest.Interface, error) {
	cfg = rest.CopyConfig(cfg)
	cfg.APIPath = path
	cfg.GroupVersion = &version
	cfg.NegotiatedSerializer = codecs.WithoutConversion()
	cfg.ContentType = runtime.ContentTypeProtobuf
	cfg.AcceptContentTypes = runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON
	return rest.RESTClientFor(cfg)
}

// documentClient leaves objects unstructured, because package policy reads them itself.
func documentClient(cfg *rest.Config, codecs serializer.CodecFactory) (rest.Interface, error) {
	asJSON, _ := runtime.SerializerInfoForMediaType(codecs.SupportedMediaTypes(), runtime.ContentTypeJSON)
	asJSON.Serializer = unstructured.UnstructuredJSONScheme
	cfg = rest.CopyConfig(cfg)
	cfg.APIPath = "/apis"
	cfg.GroupVersion = new(schema.FromAPIVersionAndKind(policy.APIVersion, "").GroupVersion())
	cfg.NegotiatedSerializer = serializer.NegotiatedSerializerWrapper(asJSON)
	return rest.RESTClientFor(cfg)
}
