package plugin

import "time"

// Limits for each verb, from the moment its input is complete. mk-cni must answer before
// the caller gives up, because a killed ADD leaves an endpoint until GC.
const (
	// restartWait is how long each call waits while mknetd restarts, which takes about 4 s.
	// DEL and the rollback of an ADD wait less, because they can be queued. Each other call
	// needs a longer budget than this.
	restartWait = 8 * time.Second

	// AddBudget is mk-cni's whole ADD. mknetd's own limit for a create with its
	// rollback must stay below createBudget. Both add api.CreateRequest.LoadTime.
	AddBudget      = lookupBudget + createBudget + rollbackBudget + slack // 20 s
	lookupBudget   = 2 * time.Second                                      // is there an endpoint of the attachment?
	createBudget   = 13 * time.Second
	rollbackBudget = 4 * time.Second

	// DelBudget is also enough if mknetd hangs: the call, then the write to the queue.
	DelBudget     = delCallBudget + queueBudget // 2 s
	delCallBudget = 1500 * time.Millisecond
	queueBudget   = 500 * time.Millisecond // two fsyncs; not enforceable, only allowed for

	// With an IPAM plugin, ADD may take longer by restartWait for the lookup, and by one ADD and
	// one DEL of the plugin: 23 s. Every other verb may take longer by one call of the plugin.
	// A DHCP server must answer within ipamAddBudget.
	ipamAddBudget = 10 * time.Second
	ipamBudget    = 5 * time.Second

	CheckBudget  = 20 * time.Second
	StatusBudget = restartWait + slack
	GCBudget     = 2 * time.Minute // deletes many endpoints in one call

	// stdinSilence is how long to wait for more input.
	stdinSilence = 10 * time.Second

	slack = time.Second
)
