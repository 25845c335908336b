package check

// bug is a planted bug that one step must find.
type bug struct {
	name  string
	step  string
	words string // of the step's verdict

	at   place
	code string // Go statements, which may use the functions of testdata/planted.go.txt
	boot string // or a shell command that runs in the child

	onKerf bool // the code runs only on the transport of Multikernel Linux
}

// place is a text in the product's source. A bug's code goes before it.
type place struct{ file, text string }

const engine = "mknetd/internal/engine/"

var (
	inHealth   = place{engine + "health.go", "h.Ready = "}
	inAdd      = place{engine + "create.go", "return e.createIn(ctx, req, ns, endpoint.NewGeneration()"}
	inCheck    = place{engine + "check.go", "faults, err := e.faults(ctx, ep, true)"}
	inRebind   = place{engine + "bind.go", "if b.Shim == nil {"}
	inUnbind   = place{engine + "bind.go", "ep, unlock, err := e.lockUnlessEvicted("}
	inAttach   = place{engine + "attach.go", "if err := checkAttach(ep, req, peer)"}
	inReport   = place{engine + "usage.go", "return e.reports.last(ep, traffic)"}
	inWatch    = place{engine + "counters.go", "s.watching.Add(gen, conn)"}
	inDel      = place{engine + "delete.go", "if req.NotAfter != nil && "}
	inRepeat   = place{engine + "delete.go", "if e.store.Count() <= fewEndpoints"}
	inRelease  = place{"mknetd/internal/ipam/ipam.go", "a.free(addr)\n\treturn nil"}
	inRules    = place{"mknetd/internal/kernel/firewall/trees.go", "s.deleteRules(out, s.rules[g])\n\tdelete("}
	inPump     = place{"shim/pump/receive.go", "_, err := rawio.Write(int(fd), r.packet)"}
	inSession  = place{"shim/session/carry.go", "return data.Run(ctx, c, queue, s.Connection)"}
	inBacklog  = place{"shim/pump/backlog.go", "if !f.listed {"}
	inPings    = place{"shim/pump/keepalive.go", "silent := 0"}
	inJobsEnd  = place{"mk-agent/internal/jobserver/server.go", "req := job.Request{Kind: job.End"}
	inCrashEnd = place{"internal/child/run.go", "return exitstatus.Crashed, nil"}
)

const (
	dropPacket = "{ r.packet = nil; continue }"
	refuse     = `{ return none, nil, api.Errorf(api.Unavailable, "planted") }`
)

var bugs = []bug{
	{
		name: "mknetd is not ready", step: "daemon", words: "planted",
		at: inHealth, code: `h.Causes = append(h.Causes, api.HealthCause{Message: "planted", Blocks: true})`,
	},
	{
		name: "ADD takes another interface name", step: "add", words: "ADD",
		at: inAdd, code: `req.IfName = "eth1"`,
	},
	{
		name: "the route is missing", step: "check", words: "route",
		at: inCheck, code: `ep.Address = ep.Address.Next()`,
	},
	{
		name: "an ADD replaces the other eth0", step: "two-attachments", words: "CHECK",
		at: inAdd, code: `for _, old := range e.store.List() { e.deleteLocked(ctx, old, peer, "") }`,
	},
	{name: "the kernel panics", step: "boot", words: "Kernel panic", boot: "echo Kernel panic; exit 1"},
	{name: "a container", step: "own-kernel", words: "boot ID", boot: "umount -n /proc/sys/kernel/random/boot_id"},
	{
		name: "BIND takes a used endpoint", step: "bind", words: "another child",
		at: inRebind, code: "return nil",
	},
	{
		name: "the pump loses IPv6", step: "traffic", words: "[fd00:",
		at: inPump, code: "if r.packet[wire.VnetHeaderBytes]>>4 == 6 " + dropPacket,
	},
	{
		name: "the pump loses UDP of exactly the MTU", step: "mtu", words: "of 1400 bytes",
		at: inPump, code: "if ip := r.packet[wire.VnetHeaderBytes:]; len(ip) == 1400 && ip[9] == 17 " + dropPacket,
	},
	{
		name: "the pump changes one byte", step: "transfer", words: "checksum",
		at: inPump, code: "if len(r.packet) > 5000 && plantedInThirdStream(r.packet) { r.packet[4000]++ }",
	},
	{
		name: "the shim crashes under load", step: "transfer", words: "replaced",
		at: inPump, code: "if len(r.packet) > 5000 && plantedInThirdStream(r.packet) { plantedExit() }",
	},
	{
		// The scheduler decides whether the backlog or the TUN's queue overflows. Both first give a long backlog.
		name: "a long backlog ends the shim", step: "back-pressure", words: "replaced", onKerf: true,
		at: inBacklog, code: "if len(p.bytes)/100 == 5 && f.bytes > 256*len(p.bytes) { plantedExit() }",
	},
	{
		name: "the shim checks no IPv4 source", step: "forged-source", words: "source 172.",
		at: inSession, code: "c.AllowedSource = netip.Addr{}",
	},
	{
		name: "the shim checks no IPv6 source", step: "forged-source", words: "source f",
		at: inSession, code: "c.AllowedSource6 = endpoint.IPv6.Anywhere()",
	},
	{
		name: "the child's packets vanish", step: "forged-source", words: "control",
		at: inPump, code: "if ip := r.packet[wire.VnetHeaderBytes:]; ip[22] == 0 && ip[23] == 9 && ip[9] == 17 " + dropPacket,
	},
	{
		name: "siblings reach each other", step: "sibling", words: "has reached",
		at: inAdd, code: "req.PodAccess = endpoint.Allow",
	},
	{
		name: "a pause ends the shim", step: "paused-shim", words: "replaced",
		at: inPings, code: "go plantedExitAtSIGCONT()",
	},
	{
		name: "no new shim can attach", step: "killed-shim", words: "timed out",
		at: inAttach, code: "if plantedCalls() > 1 " + refuse,
	},
	{
		name: "a crash counts as a success", step: "power-cut", words: "status 0",
		at: inCrashEnd, code: "return 0, nil",
	},
	{
		name: "UNBIND does nothing", step: "power-cut", words: "still bound",
		at: inUnbind, code: "if plantedCalls() <= 2 { return nil }",
	},
	{
		name: "the launcher boots only once", step: "second-boot", words: "in use",
		boot: "mkdir $VM/once || { echo the disk is in use; exit 1; }",
	},
	{
		name: "a new boot resets the counters", step: "counters", words: "gone down",
		at: inAttach, code: "e.reports.mu.Lock(); delete(e.reports.of, gen); e.reports.mu.Unlock()",
	},
	{
		name: "one counter stands still", step: "counters", words: "txBytes by 0",
		at: inReport, code: "traffic.ReceivedBytes = 0",
	},
	{
		name: "the agent reports each job as a success", step: "exit-status", words: "status 0",
		at: inJobsEnd, code: "ending.Status = 0",
	},
	{
		name: "DEL does nothing", step: "del", words: "still READY",
		at: inDel, code: "if plantedCalls() == 1 { return api.DeleteReply{}, nil }",
	},
	{
		name: "a repeated DEL fails", step: "del", words: "repeated",
		at: inRepeat, code: `return api.DeleteReply{}, api.Errorf(api.Internal, "planted")`,
	},
	{
		name: "a name stays taken", step: "second-round", words: "planted",
		at: inAdd, code: `if plantedCalls() == 3 { return endpoint.Endpoint{}, api.Errorf(api.AlreadyExists, "planted") }`,
	},
	{
		name: "the policy allows everything", step: "policy", words: "has arrived",
		at: inAdd, code: `req.Policy = "{\"egress\":[{\"protocol\":\"all\"}],\"ingress\":[{\"protocol\":\"all\"}]}"`,
	},
	{
		name: "the host forwards nothing", step: "policy", words: "firewall",
		at: inAdd, code: "req.PodAccess = endpoint.Deny",
	},
	{
		name: "a later DEL does nothing", step: "second-del", words: "still READY",
		at: inDel, code: "if plantedCalls() == 3 { return api.DeleteReply{}, nil }",
	},
	{
		name: "DEL leaves the rules", step: "inventory", words: "iptables :MK-",
		at: inRules, code: "return", // the audit shares this place, or it could remove them first
	},
	{
		name: "ADD makes a link that DEL does not know", step: "inventory", words: "link planted",
		at: inAdd, code: `ns.Do(func() error { return plantedRun("ip link add planted type veth") })`,
	},
	{
		name: "ADD makes a routing rule that DEL does not know", step: "inventory", words: "table 77",
		at: inAdd, code: `ns.Do(func() error { return plantedRun("ip rule add fwmark 77 lookup 77") })`,
	},
	{
		name: "DEL leaves a route", step: "inventory", words: "on the host: route 172.",
		at: inDel, code: `if plantedCalls() == 4 { plantedRun("ip route add table 77 dev lo " + ep.Address.String()) }`,
	},
	{
		name: "DEL frees no address", step: "inventory", words: "childPool",
		at: inRelease, code: "return nil",
	},
	{
		name: "ATTACH leaks a file", step: "descriptors", words: "/dev/zero",
		at: inAttach, code: `plantedLeak("/dev/zero")`,
	},
	{
		name: "mknetd keeps the connections of shims that have ended", step: "descriptors", words: "socket:[",
		at: inWatch, code: "file, _ := conn.File(); plantedKept.Store(file, true)",
	},
	{
		name: "one ADD leaks its namespace", step: "descriptors", words: "net:[",
		at: inAdd, code: "if plantedCalls() == 1 { plantedLeak(req.NetnsPath) }",
	},
}
