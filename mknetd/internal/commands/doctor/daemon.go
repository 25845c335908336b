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

	"mknet/internal/delqueue"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/restart"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func checkConfig(_ context.Context, n *Input) []Finding {
	if _, err := os.Stat(n.ConfigAt); errors.Is(err, fs.ErrNotExist) && errors.Is(n.ConfigErr, fs.ErrNotExist) {
		return oneFor("no-file",
			n.ConfigErr.Error(), "correct the path of --config, or leave that flag out: "+n.mknetd("doctor"))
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
	return oneFor("bad-config",
		"the configuration is wrong, so mknetd does not start again: "+n.ConfigErr.Error(),
		"correct "+n.ConfigAt+", then run: "+n.mknetd("config", "check"))
}

// isOnlyAboutTheDisk is true for a fault of stateDir that checkHealth reports with its true cause.
func (n *Input) isOnlyAboutTheDisk(err error) bool {
	wrong, ok := errors.AsType[*config.Error](err)
	return ok && slices.Equal(wrong.Keys, []string{"stateDir"}) && n.hasCause("store-unwritable")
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

func checkDeferred(_ context.Context, n *Input) []Finding {
	q, err := delqueue.Open(delqueue.DefaultDir, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return oneFor("bad-directory", "containers cannot be deleted while mknetd is away: "+err.Error(),
			"make it a directory of root with mode 0700: "+cure.AsRoot("install -d -o root -m 0700 "+delqueue.DefaultDir))
	}
	defer q.Close()
	items, err := q.List()
	if err != nil {
		return oneFor(cannotRun,
			"the queue of deletions cannot be read: "+err.Error(), cure.AsRoot("ls -l "+delqueue.DefaultDir))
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
		remove := []string{"rm"}
		for _, file := range broken {
			remove = append(remove, delqueue.DefaultDir+"/"+file)
		}
		found = oneFor("unreadable-entries", "queued deletions cannot be read: "+more(broken[0], len(broken)),
			"remove them: "+cure.AsRoot(cure.Line(remove)))
	}
	if len(waiting) > 0 && n.daemonErr != nil { // a plain doctor leaves the cause to checkDaemon
		n.failIfNamed("no-daemon",
			"queued deletions wait for mknetd: "+more(waiting[0], len(waiting)), cure.For(n.daemonErr))
	} else if len(waiting) > 0 {
		found = append(found, finding("not-carried-out",
			"mknetd does not carry out queued deletions: "+more(waiting[0], len(waiting)),
			cure.ReadLog()))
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
		return oneFor(cannotRun, "kernel and records cannot be compared: "+err.Error(), cure.ReadLog())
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
		hidden bool // by a foreign route, which needs another fix than a repair
	}
	var order []cause
	groups := map[cause][]api.Difference{}
	for _, d := range all.Differences {
		if kind := root[d.Generation]; kind != "" && d.Kind != kind && !d.Orphan {
			continue
		}
		if n.routesHidden && d.Kind == links.KindRoute && d.Where == endpoint.InHost && !d.Orphan {
			continue // the check of a route is a lookup, which fails for the same cause
		}
		c := cause{d.Kind, d.Orphan, d.Reason == endpoint.HiddenRoute}
		if groups[c] == nil {
			order = append(order, c)
		}
		groups[c] = append(groups[c], d)
	}
	when := "at its next resync"
	if n.Config.AuditInterval == 0 {
		when = "only if you restart it " + n.howToRestart() + ", because auditInterval is 0"
	}
	var found []Finding
	for _, c := range order {
		first, count := groups[c][0], len(groups[c])
		inspect := n.mknetd("doctor", "--check", "objects")
		if first.Inspect != "" {
			inspect = cure.AsRoot(first.Inspect)
		}
		f := Finding{Do: "mknetd repairs it " + when + "; if it comes back, another program removes it: " + inspect}
		f.Reason = first.Reason
		f.Args = about(first.Generation, count)
		f.Args["kind"] = c.kind
		f.Args["object"] = first.Object
		if first.RepairError != "" {
			f.Do = failedRepairAdvice(first, inspect)
		}
		switch {
		case c.orphan && c.kind == "iptables":
			f.What = "rules of a deleted endpoint are back, perhaps from saved rules: " + more(first.Object, count)
			if first.RepairError == "" {
				f.Do = "mknetd removes them " + when + "; check that with: " + inspect
			}
		case c.orphan:
			f.What = fmt.Sprintf("left by an earlier mknetd: %s %s", c.kind, more(first.Object, count))
			f.Do = "to remove it, " + n.restartDaemon()
		case c.kind == "netns":
			f.What = "the namespace of a container is gone: " + more(n.name(first.Generation), count)
			f.Do = "nothing if it ended: mknetd releases its address " + when + ". If it runs, make it again. " +
				"To release the address now: " + n.mknetd("delete", first.Generation.Short())
		case c.kind == "device":
			f.What = fmt.Sprintf("the borrowed device of %s is not on the host: %s", more(n.name(first.Generation), count), first.Object)
			f.Do = "if it is in another namespace, move it back: mknetd takes it again. If it was deleted, start the guest again. " +
				"If it has only lost mknet's name: " +
				cure.AsRoot(fmt.Sprintf("ip link property add dev %s altname mknet-%s", quote.Word(first.Object), first.Generation))
		case c.kind == "veth", c.kind == "peer", c.kind == "tun", c.kind == "tap":
			f.What = fmt.Sprintf("an interface of %s was deleted or changed: %s: %s", more(n.name(first.Generation), count), first.Object, first.Problem)
			f.Do = "start the container again, or have the child's runtime call DEL and ADD, because mknetd does not repair a device. " +
				"If it has ended, delete its endpoint: " + n.mknetd("delete", first.Generation.Short())
		case c.kind == links.KindBypass:
			f.What = fmt.Sprintf("the link %s of another network is blocked by the policy of %s",
				first.Object, more(n.name(first.Generation), count))
			f.Do = "disconnect that network, or give it the driver mknet; with CNI, the key otherNetworks opens it. " +
				"Each such container is listed as degraded: " +
				n.mknetd("endpoints")
		case c.kind == "iptables":
			f.What = "rules of mknet are missing or changed, another program may have flushed iptables: " + more(first.Object, count)
		default:
			f.What = fmt.Sprintf("%s %s: %s", c.kind, more(first.Object, count), first.Problem)
		}
		if c.hidden {
			f.Do = "remove the foreign route, address or routing rule, or make the container again. To see it: " +
				cure.AsRoot(first.Inspect+" table all", "ip rule", "ip -6 rule")
		}
		f.What += n.degradedAmong(groups[c])
		found = append(found, f)
	}
	return found
}

// failedRepairAdvice shows the error of a repair, and where to look for its cause.
func failedRepairAdvice(d api.Difference, inspect string) string {
	if d.Kind == links.KindRoute && d.Where == endpoint.InHost { // the check is a lookup, which a rule can divert
		inspect = cure.AsRoot(d.Inspect, "ip rule", "ip -6 rule")
	}
	return "remove the cause, because mknetd's repair has failed (" + d.RepairError + "). To see it: " + inspect
}

// name returns the name of an endpoint by its generation.
func (n *Input) name(g endpoint.Generation) string {
	for _, ep := range n.endpoints {
		if ep.Generation == g {
			return records.Name(ep)
		}
	}
	return g.Short()
}

// degradedAmong names the degraded endpoints that have these differences, as the end of a finding.
func (n *Input) degradedAmong(list []api.Difference) string {
	const most = 10
	differs := map[endpoint.Generation]bool{}
	for _, d := range list {
		differs[d.Generation] = true
	}
	var names []string
	for _, ep := range n.endpoints {
		if differs[ep.Generation] && len(ep.Degraded) > 0 {
			names = append(names, records.Name(ep))
		}
	}
	if len(names) == 0 {
		return ""
	}
	if len(names) > most {
		names = append(names[:most], fmt.Sprintf("and %d more", len(names)-most))
	}
	return "; degraded: " + strings.Join(names, ", ")
}
