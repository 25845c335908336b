// Package shimexit has the exit codes of `mk-shim run`, from the table in spec/runtime.md.
package shimexit

// A runtime may act on these codes. mk-shim tries again after 5, 6, 7 and 16 for as
// long as --connect-timeout and --reconnect-timeout allow. All others end it at once.
const (
	Failed             = 1 // none of the others
	Usage              = 2
	Daemon             = 3 // mknetd refused, or cannot be reached
	Stale              = 4 // another sandbox generation has the endpoint, or the nonce is used
	NoDevice           = 5 // no vsock in this kernel, no child with that CID, no VMM
	Refused            = 6 // the child runs, but has no listener on the port
	TimedOut           = 7 // no answer from the child
	Authentication     = 8 // the two ends hold different tokens
	Version            = 9 // of the protocol
	Sandbox            = 10
	SandboxGeneration  = 11
	EndpointGeneration = 12
	Gone               = 13 // endpoint deleted, bound to another sandbox, or taken over by another shim
	Unsupported        = 14 // this kernel lacks the transport of the address (transport=multikernel)
	Token              = 15 // token file not usable
	AgentRefused       = 16 // the agent could not configure its link
	CommandEnded       = 17 // the command that the agent started has ended
)
