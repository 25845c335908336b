// Package child is the runtime behind `mknetd child run`. It calls mknetd's public API and the
// program mk-shim, so other runtimes can follow its steps. Only its job (internal/job) has no public protocol.
//
// The life of a child:
//
//  1. The user's process starts a supervisor, and only passes signals on (front.go). So the
//     supervisor can clean up even after the user's process got SIGKILL.
//  2. Package run makes the endpoint, in a namespace that only the supervisor holds (namespace.go).
//     If the supervisor dies too, the namespace goes, and mknetd removes the endpoint by itself.
//  3. Each boot gets a new token and sandbox generation (identity.go). The Machine starts with them
//     on its kernel command line (launcher.go, kerf.go), and then the shim (shim.go). If it can,
//     a launcher's child shares a private vsock with its shim alone (vsock.go).
//     The Job, and signals, go through each shim of the boot (job.go, signals.go).
//     If the child has a NIC (nic.go), the shim carries no packets. Without an agent, there is no shim.
//  4. A boot ends in this order: shim, Machine, UNBIND (run.go). On Multikernel Linux, bytes of a
//     shim that outlives its child can crash the next kernel. If the Machine cannot clean up, the job
//     keeps its status, and the next run removes a kernel that is left (kerf_claim.go).
//  5. If the child has rebooted by itself, step 3 follows again. Otherwise package run deletes the
//     endpoint.
package child
