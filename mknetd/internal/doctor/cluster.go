package doctor

import (
	"context"

	"mknet/mknetd/internal/cluster"
)

// checkCluster sends packets to the other nodes of a Kubernetes cluster.
func checkCluster(ctx context.Context, n *Input) (found []Finding) {
	if !n.Config.Kubernetes.Enabled() {
		return nil
	}
	outages, err := cluster.Probe(ctx, n.Config.StateDir)
	if err != nil {
		return one("packets to other nodes cannot be tried: "+err.Error(), "restart mknetd")
	}
	for _, o := range outages {
		found = append(found, Finding{What: o.What, Do: o.Do})
	}
	return found
}

// checkLoopback looks for a plugin that containerd calls although no CNI list names it.
func checkLoopback(_ context.Context, n *Input) []Finding {
	own, _ := n.installed("mk-cni")
	if path, _ := n.installed("loopback"); path != "" || own == "" || !n.Config.Kubernetes.Enabled() {
		return nil
	}
	return one("the CNI plugin loopback is missing, and containerd starts no pod without it", "restart mknet's pod, which installs it, or copy it beside mk-cni")
}
