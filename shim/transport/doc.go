// Package transport reaches the child: AF_VSOCK, the hybrid Unix sockets of
// Firecracker and Cloud Hypervisor, and plain Unix sockets for development, all
// behind net.Conn. It implements the first part of spec/pump.md.
//
//	vsock://CID:PORT                           dial and listen; CID may be "any" to listen
//	vsock://CID[:PORT]?transport=multikernel   the same on Multikernel Linux
//	hvsock:///path:PORT                        dial only
//	unix:///path                               dial and listen
//
// The error says why a child cannot be reached, because a runtime acts on that.
// mknet/shim/session authenticates the peers.
package transport
