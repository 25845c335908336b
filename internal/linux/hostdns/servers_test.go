package hostdns

import (
	"testing"
	"testing/fstest"
)

func TestClusterDomain(t *testing.T) {
	for search, want := range map[string]string{"example.org": "cluster.local", "kube-system.svc.K8s.example svc.K8s.example. K8s.example": "k8s.example"} {
		if got := ClusterDomain(fstest.MapFS{"etc/resolv.conf": {Data: []byte("search " + search)}}, "cluster.local"); got != want {
			t.Errorf("%s: got %s, want %s", search, got, want)
		}
	}
}
