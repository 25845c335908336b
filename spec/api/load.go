package api

import (
	"strings"
	"time"
)

// LoadTime is how much longer than usual mknetd may take for this request; add it to your deadline.
// The first request with IPAM6, or with a tls or http rule, waits while the kernel verifies more eBPF
// programs. That takes about half a second of CPU, which a busy host may give only slowly.
func (r CreateRequest) LoadTime() time.Duration {
	// A false match only makes the deadline later.
	rules := strings.ToLower(string(r.Policy + r.BasePolicy))
	mayHaveList := r.List != "" || r.Pod.UID != "" // a pod of Kubernetes has its list in an annotation
	if r.IPAM6 != nil || mayHaveList || strings.Contains(rules, `"tls"`) || strings.Contains(rules, `"http"`) {
		return 40 * time.Second
	}
	return 0
}
