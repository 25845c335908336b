package doctor

import (
	"context"
	"os/exec"
	"slices"
	"strings"

	"mknet/internal/text/cure"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/names/resolver"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func checkHealth(_ context.Context, n *Input) (found []Finding) {
	for _, c := range n.health.Causes {
		accepted := c.Code == "no-data-path" && !c.Blocks // by the key ebpf
		hasOwnCheck := c.Code == "degraded" || c.Code == resolver.ProxyCause
		if !hasOwnCheck && !accepted {
			found = append(found, Finding{Reason: endpoint.Reason(c.Code), Args: c.Args, What: c.Message, Do: n.fixFor(c)})
		}
	}
	return found
}

// fixFor returns the advice for a cause in GET /v1/daemon/health.
func (n *Input) fixFor(c api.HealthCause) string {
	switch c.Code {
	case "egress-missing":
		return uplinkAdvice
	case "pool-exhausted", "pod-pool-exhausted":
		return "configure a larger pool, or delete containers that you do not need: " + n.mknetd("endpoints", "-o", "wide")
	case "pool-overlap", "pod-pool-overlap":
		return overlapAdvice
	case api.CausePodPools:
		return "solve the problem of one pool: " + n.mknetd("doctor", "--check", "health,pools")
	case "policy-not-applied":
		return "correct the documents in " + n.Config.PolicyDir + ", or in a cluster with kubectl. Then check the files: " +
			n.mknetd("config", "check")
	case "connection-share":
		return "if it needs them, use more server addresses or raise net.netfilter.nf_conntrack_max. Look where they go: " +
			n.connectionsCommand(c)
	case "flow-records":
		return "make room, or correct flows.file; mknetd then writes the records that its history still has: df -h"
	case "flow-limit":
		return "look where they go: " + n.mknetd("bpf", "dump", "policy_conntrack")
	case "iptables-fails":
		return n.iptablesFix()
	case "no-data-path":
		return "see what the kernel lacks: " + n.mknetd("doctor", "--check", "kernel")
	case "ipv6-disabled", "pod-ipv6-disabled":
		return "remove the setting from /etc/sysctl.d, and for now: " +
			cure.AsRoot("sysctl -w net.ipv6.conf.all.disable_ipv6=0 net.ipv6.conf.default.disable_ipv6=0")
	case "no-ipv6":
		return "new dual-stack endpoints do not start. See what is missing: " +
			n.mknetd("doctor", "--check", "kernel,iptables")
	case "ports-lost":
		return "have the runtime make its network again. With containerd, restart the container; with Kubernetes, delete the pod; " +
			"with Nomad, give its allocation to nomad alloc stop; with podman 4: " + cure.AsRoot("podman network reload --all")
	case "table-refused":
		return "look for a table that has a name of iptables but other hooks or priorities, and rename it: " +
			cure.AsRoot("nft list chains")
	case "record-unusable":
		return n.recordFix(c)
	case "store-unwritable":
		return makeRoom(n.Config.StateDir)
	}
	return cure.ReadLog()
}

// iptablesFix tells a missing program from one that refuses a change.
func (n *Input) iptablesFix() string {
	var lists []string
	for _, f := range n.families() {
		program := n.inFlavour(firewall.Command(f))
		if _, err := exec.LookPath(program + "-restore"); err != nil {
			return cure.GetIPTables()
		}
		lists = append(lists, cure.AsRoot(program+"-save | grep MK"))
	}
	return "mknetd tries again by itself. Test iptables and its modules with `" +
		n.mknetd("doctor", "--check", "kernel,iptables") +
		"`. If they work, look for another program's rule that uses a chain of mknet: " + strings.Join(lists, "; ")
}

// endpointOf returns the endpoint that a cause is about, if mknetd still lists it.
func (n *Input) endpointOf(c api.HealthCause) (endpoint.Endpoint, bool) {
	isIt := func(ep endpoint.Endpoint) bool { return ep.Generation.String() == c.Args["generation"] }
	if i := slices.IndexFunc(n.endpoints, isIt); i >= 0 {
		return n.endpoints[i], true
	}
	return endpoint.Endpoint{}, false
}

// recordFix returns the advice for an unusable record.
func (n *Input) recordFix(c api.HealthCause) string {
	const restore = "restore the file and restart mknetd, or "
	if ep, ok := n.endpointOf(c); ok {
		return restore + "stop the workload and delete its endpoint: " + n.deleteCommand(ep)
	}
	return restore + "delete the container of the degraded endpoint: " + n.mknetd("endpoints")
}

// connectionsCommand lists the conntrack entries of the cause's endpoint.
func (n *Input) connectionsCommand(c api.HealthCause) string {
	ep, ok := n.endpointOf(c)
	if !ok {
		return cure.AsRoot("conntrack -L")
	}
	var lists []string
	for _, a := range ep.Addresses() {
		lists = append(lists, "conntrack -L -s "+a.String())
	}
	return cure.AsRoot(lists...)
}
