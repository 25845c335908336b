package doctor

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/restart"
	"mknet/spec/api"
)

// checkCluster sends packets to the other nodes of a Kubernetes cluster.
func checkCluster(ctx context.Context, n *Input) []Finding {
	if !n.Config.Kubernetes.Enabled() {
		if n.hasSignOfCluster() {
			n.cannotRun("this host is a node, but doctor's configuration has no Kubernetes cluster",
				"run: kubectl mknet doctor")
		}
		return nil
	}
	// The probe sends nothing before the node has joined, and only mknetd knows that.
	n.noteCauses(api.CauseNotJoined)
	n.noteError(n.daemonErr, n.runAllChecks())
	found, err := n.ProbeNodes(ctx, n.Config.StateDir)
	if err != nil {
		return oneFor(cannotRun, "packets to other nodes cannot be tried: "+err.Error(), n.restartDaemon())
	}
	return found
}

// hasSignOfCluster looks for a mknetd with a cluster, as in a pod. Its note comes first, because
// the state directory may outlive the cluster.
func (n *Input) hasSignOfCluster() bool {
	if inCluster, noted := restart.InCluster(); noted {
		return inCluster
	}
	_, err := os.Stat(filepath.Join(n.Config.StateDir, config.ClusterDir))
	return err == nil
}

// checkLoopback looks for a plugin that containerd calls although no CNI list names it.
func checkLoopback(_ context.Context, n *Input) []Finding {
	if !n.Config.Kubernetes.Enabled() {
		return nil
	}
	if path, _ := n.installed("loopback"); path != "" {
		return nil
	}
	if own, _ := n.installed("mk-cni"); own == "" {
		n.cannotRun("mk-cni is not in "+strings.Join(n.CNIBinDirs, ", "), "name its directory with --cni-bin-dir")
		return nil
	}
	return one("the CNI plugin loopback is missing, and containerd starts no pod without it",
		"copy it beside mk-cni, or restart mknet's pods, which install it: kubectl -n kube-system rollout restart daemonset mknet")
}
