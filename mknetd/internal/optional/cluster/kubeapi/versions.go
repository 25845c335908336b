package kubeapi

import (
	"net/http"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"
)

// addClusterPolicies reads both versions of ClusterNetworkPolicy into one type: v1alpha2 of
// network-policy-api v0.2.0 has the same fields as v1beta1.
func addClusterPolicies(scheme *runtime.Scheme) error {
	alpha := schema.GroupVersion{Group: v1beta1.GroupName, Version: "v1alpha2"}
	scheme.AddKnownTypes(alpha, &v1beta1.ClusterNetworkPolicy{}, &v1beta1.ClusterNetworkPolicyList{})
	metav1.AddToGroupVersion(scheme, alpha)
	return v1beta1.Install(scheme)
}

// eitherVersion asks for v1alpha2 if the cluster does not serve v1beta1. It decides for each
// request, so a watch goes on after an update of the CRD.
type eitherVersion struct{ http.RoundTripper }

func (e eitherVersion) RoundTrip(req *http.Request) (*http.Response, error) {
	reply, err := e.RoundTripper.RoundTrip(req)
	alpha := strings.Replace(req.URL.Path, v1beta1.GroupName+"/v1beta1/", v1beta1.GroupName+"/v1alpha2/", 1)
	if err != nil || reply.StatusCode != http.StatusNotFound || alpha == req.URL.Path {
		return reply, err
	}
	reply.Body.Close()
	req = req.Clone(req.Context())
	req.URL.Path = alpha
	return e.RoundTripper.RoundTrip(req)
}
