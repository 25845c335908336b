package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/cure"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/restart"
	"mknet/spec/api"
	"mknet/spec/delqueue"
	"mknet/spec/endpoint"
)

func checkConfig(_ context.Context, n *Input) []Finding {
	if _, err := os.Stat(n.ConfigAt); errors.Is(err, fs.ErrNotExist) && errors.Is(n.ConfigErr, fs.ErrNotExist) {
		return one(n.ConfigErr.Error(), "correct the path of --config, or leave that flag out")
	}
	if n.ConfigErr == nil && n.daemonErr != nil { // a running mknetd may have flags that doctor lacks
		n.ConfigErr = restart.Check(n.Config)
	}
	if n.ConfigErr == nil {
		return nil
	}
	if n.isOnlyAboutTheDisk(n.ConfigErr) {
		n.noteCauses("store-unwritable")
		return nil
	}
	return one("the configuration is wrong, so mknetd does not start again: "+n.ConfigErr.Error(), "correct "+n.ConfigAt+", then run: mknetd config check")
}

// isOnlyAboutTheDisk is true for a fault of stateDir that checkHealth reports with its true cause.
func (n *Input) isOnlyAboutTheDisk(err error) bool {
	wrong, ok := errors.AsType[*config.Error](err)
	return ok && len(wrong.Faults) == 1 && strings.HasPrefix(wrong.Faults[0], "stateDir") && n.hasCause("store-unwritable")
}

func (n *Input) hasCause(code string) bool {
	return slices.ContainsFunc(n.health.Causes, func(c api.HealthCause) bool { return c.Code == code })
}

func checkDaemon(_ context.Context, n *Input) []Finding {
	if n.daemonErr == nil {
		return nil
	}
	return one(n.daemonErr.Error()+". No container can start, running ones go on", cure.For(n.daemonErr))
}

// remedies are solutions for the causes in GET /v1/daemon/health.
var remedies = map[string]string{
	"egress-missing":     "see which interfaces are up, and their routes: ip -br link; ip route",
	"pool-exhausted":     "delete containers that you do not need, or configure a larger pool",
	"pod-pool-exhausted": "delete containers that you do not need, or configure a larger pool",
	"pool-overlap":       "remove that route or address, or configure another pool",
	"pod-pool-overlap":   "remove that route or address, or configure another pool",
	"policy-not-applied": "correct the documents in /etc/mknetd/policy.d, or in a cluster with kubectl",
	"connection-share":   "look where they go: conntrack -L -s ADDRESS; if it needs them, use more server addresses or raise net.netfilter.nf_conntrack_max",
	"flow-records":       "make room, or correct flows.file; mknetd then writes the records that its history still has",
	"flow-limit":         "look where they go: mknetd bpf dump policy_conntrack",
	api.CauseNotJoined:   "see mknetd's log: kubectl -n kube-system logs -l app=mknet --prefix",
	"iptables-fails":     "install or repair the package iptables; mknetd then goes on by itself",
	"no-ipv6":            noIPv6Remedy,
	"ports-lost":         portsLostRemedy,
	"table-refused":      tableRefusedRemedy,
	"record-unusable":    "restore the file and restart mknetd, or delete the container",
	"store-unwritable":   "make room, or mount the file system of /var/lib/mknet writable",
}

func checkHealth(_ context.Context, n *Input) (found []Finding) {
	for _, c := range n.health.Causes {
		if c.Code == "degraded" {
			continue // checkObjects reports these
		}
		do := remedies[c.Code]
		if do == "" {
			do = "see mknetd's log: journalctl -u mknetd"
		}
		found = append(found, Finding{What: c.Message, Do: do})
	}
	return found
}

func checkDeferred(_ context.Context, n *Input) []Finding {
	q, err := delqueue.Open(delqueue.DefaultDir, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return one("containers cannot be deleted while mknetd is away: "+err.Error(), "make it a folder of root with mode 0700")
	}
	defer q.Close()
	items, err := q.List()
	if err != nil {
		return one("the queue of deletions cannot be read: "+err.Error(), "ls -l "+delqueue.DefaultDir)
	}
	var broken, waiting []string
	for _, it := range items {
		switch {
		case it.Err != nil:
			broken = append(broken, it.File)
		case time.Since(it.Entry.QueuedAt) > time.Minute:
			waiting = append(waiting, it.Entry.Attachment.String())
		}
	}
	var found []Finding
	if len(broken) > 0 {
		found = one("queued deletions cannot be read: "+more(broken[0], len(broken)), "remove them from "+delqueue.DefaultDir)
	}
	if len(waiting) > 0 && n.daemonErr != nil { // a plain doctor leaves the cause to checkDaemon
		n.failIfNamed("queued deletions wait for mknetd: "+more(waiting[0], len(waiting)), cure.For(n.daemonErr))
	} else if len(waiting) > 0 {
		found = append(found, Finding{What: "mknetd does not carry out queued deletions: " + more(waiting[0], len(waiting)), Do: "journalctl -u mknetd says why"})
	}
	return found
}

// checkObjects groups differences by cause. For example, flushed rules are one finding,
// and so is a missing namespace with all its objects.
func checkObjects(_ context.Context, n *Input) []Finding {
	if n.daemonErr != nil || n.hasCause("iptables-fails") {
		n.noteCauses("iptables-fails")
		return nil
	}
	all, err := n.differences()
	if err != nil {
		return one("kernel and records cannot be compared: "+err.Error(), "journalctl -u mknetd says why")
	}
	root := map[endpoint.Generation]string{} // the kind of a fault that causes all others; it comes first
	for _, d := range all.Differences {
		if root[d.Generation] == "" && !d.Orphan && (d.Kind == "netns" || d.Kind == "veth") {
			root[d.Generation] = d.Kind
		}
	}
	type cause struct {
		kind   string
		orphan bool
	}
	var order []cause
	groups := map[cause][]api.Difference{}
	for _, d := range all.Differences {
		if kind := root[d.Generation]; kind != "" && d.Kind != kind && !d.Orphan {
			continue
		}
		c := cause{d.Kind, d.Orphan}
		if groups[c] == nil {
			order = append(order, c)
		}
		groups[c] = append(groups[c], d)
	}
	when := "at its next audit"
	if n.Config.AuditInterval == 0 {
		when = "only if you restart it, because auditInterval is 0"
	}
	var found []Finding
	for _, c := range order {
		first, count := groups[c][0], len(groups[c])
		f := Finding{Do: "mknetd repairs it " + when + "; if it comes back, another program removes it: " + first.Inspect}
		switch {
		case c.orphan:
			f.What, f.Do = fmt.Sprintf("left by an earlier mknetd: %s %s", c.kind, more(first.Object, count)), "restart mknetd, which removes it"
		case c.kind == "netns":
			f.What = "the namespace of a container is gone: " + more(n.name(first.Generation), count)
			f.Do = "nothing if it ended: mknetd releases its address " + when + ". If it runs, make it again"
		case c.kind == "device":
			f.What = fmt.Sprintf("the borrowed device of %s is not on the host: %s", more(n.name(first.Generation), count), first.Object)
			f.Do = "if it is in another namespace, move it back: mknetd takes it again. If it was deleted, start the guest again. " +
				fmt.Sprintf("If it has only lost mknet's name: ip link property add dev %s altname mknet-%s", quote.Word(first.Object), first.Generation)
		case c.kind == "veth", c.kind == "peer", c.kind == "tun", c.kind == "tap":
			f.What = fmt.Sprintf("an interface of %s was deleted or changed: %s: %s", more(n.name(first.Generation), count), first.Object, first.Problem)
			f.Do = "start the container again: mknetd does not repair a device"
		case c.kind == links.KindBypass:
			f.What = fmt.Sprintf("the link %s of another network leads around the policy of %s", first.Object, more(n.name(first.Generation), count))
			f.Do = "make the container again, with only networks of mknet; `mknetd endpoints` shows each such container as degraded"
		case c.kind == "iptables":
			f.What = "rules of mknet are missing or changed, another program may have flushed iptables: " + more(first.Object, count)
		default:
			f.What = fmt.Sprintf("%s %s: %s", c.kind, more(first.Object, count), first.Problem)
		}
		found = append(found, f)
	}
	return found
}

// name returns the name of an endpoint by its generation.
func (n *Input) name(g endpoint.Generation) string {
	for _, ep := range n.endpoints {
		if ep.Generation == g {
			return Name(ep)
		}
	}
	return g.Short()
}

// Name returns the endpoint's pod or, without one, its shortened container ID.
func Name(ep endpoint.Endpoint) string {
	name := ep.ContainerID
	if len(name) > 20 {
		name = name[:12]
	}
	if ep.Pod.Name != "" {
		name = ep.Pod.Name
	}
	if ep.Pod.Namespace != "" {
		name = ep.Pod.Namespace + "/" + name
	}
	return name
}
