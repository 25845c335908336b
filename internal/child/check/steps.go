package check

import "context"

// step is one verdict. Scripts read its name, so that must not change.
type step struct {
	name  string
	title string // the fact that a pass proves
	needs string // the steps that must have passed, separated by spaces
	run   func(*checker, context.Context) error
}

var steps = []step{
	{"daemon", "mknetd is ready", "", (*checker).askDaemon},
	{"add", "ADD through mk-cni makes an endpoint", "daemon", (*checker).addFirst},
	{"check", "CHECK finds it complete", "add", (*checker).checkFirst},
	{"two-attachments", "a second eth0 gets its own endpoint", "add", (*checker).addSecond},

	{"boot", "a child boots and takes a job", "add", (*checker).bootFirst},
	{"own-kernel", "the child has a kernel of its own", "boot", (*checker).compareKernels},
	{"bind", "BIND gives the endpoint to this boot alone", "boot", onChild((*checker).checkBinding)},
	{"traffic", "UDP and TCP pass in both directions", "boot", onChild((*checker).firstTraffic)},
	{"mtu", "packets below, at and above the MTU pass", "boot", onChild((*checker).trySizes)},
	{"transfer", "a long transfer keeps its checksum", "traffic", (*checker).transferLong},
	{"back-pressure", "a stalled reader and a flood lose no TCP data", "traffic", onChild((*checker).applyPressure)},
	{"forged-source", "a forged source does not arrive", "traffic two-attachments", onChild((*checker).forgeSources)},
	{"sibling", "no packet reaches the second attachment", "traffic two-attachments", onChild((*checker).trySibling)},
	{"paused-shim", "a transfer survives a paused shim", "traffic", onChild((*checker).pauseShim)},
	{"killed-shim", "a transfer survives a killed shim", "traffic", onChild((*checker).killShim)},
	{"power-cut", "a power cut is noticed and frees the endpoint", "own-kernel", (*checker).cutPower},

	{"second-boot", "a second boot uses the same endpoint", "traffic", (*checker).bootAgain},
	{"counters", "the counters count, and only grow", "second-boot", onChild((*checker).checkCounters)},
	{"exit-status", "the job's exit status arrives", "second-boot", (*checker).endJob},
	{"del", "DEL removes only its endpoint, and can be repeated", "add", (*checker).deleteAll},

	{"second-round", "ADD, CHECK, BIND and traffic work again", "traffic del", (*checker).beginSecondRound},
	{"policy", "the host forwards only packets that the policy allows", "second-round", onChild((*checker).tryPolicy)},
	{"second-del", "the running child stops, and DEL works again", "second-round", (*checker).deleteAll},

	{"inventory", "no link, route, rule or address is left", "add", (*checker).checkInventory},
	{"descriptors", "mknetd has closed its descriptors", "second-del", (*checker).checkDescriptors},
}

// onChild wraps a step that uses the running child, see withChild. Other steps limit their time themselves.
func onChild(run func(*checker, context.Context) error) func(*checker, context.Context) error {
	return func(c *checker, ctx context.Context) error {
		return c.withChild(ctx, 0, func(ctx context.Context) error { return run(c, ctx) })
	}
}
