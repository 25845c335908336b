// Package engine runs the life of an endpoint. Type Engine has its steps:
//
//	create.go     ADD: record the endpoint, make all objects, record READY
//	bind.go       BIND and UNBIND; attach.go gives a shim the TUN; provision.go does ADD and BIND at once
//	check.go      CHECK and repair; reconcile.go calls it for the endpoints in queue.go
//	delete.go     DEL; deferred.go and gc.go delete without a caller's DEL
//	objects.go    the kernel objects that all these steps work on
//
// Each other type has one job beside these steps, and uses the Engine's parts and locks:
//
//	Allocator     record.go    decides the first record, with pods.go, dualstack.go, leases.go and borrow.go
//	evictor       evict.go     ends an earlier shim
//	watcher       watch.go     fills the queue, with resets.go
//	sharedRepair  shared.go    repairs what all endpoints share
//	dnsFollower   dns.go       changes a child's DNS servers with the host's
//	Janitor       orphans.go   removes objects without a record, with damaged.go and purge.go
//	Status        health.go    reads the host, with stats.go and differences.go; View does so for package trace
//	Runtimes      runtime.go   serves the line protocol
//	Drivers       drivers.go   serves package containers
//
// Package policy offers an endpoint's rules as objects, and package host repairs the objects that
// all endpoints share. Packages records and kernel/... do the single steps. Package daemon
// builds all of these, and hands them to New.
//
// Each change of an endpoint locks its attachment. Work on kernel objects also locks
// the namespace, because several endpoints may share it.
package engine
