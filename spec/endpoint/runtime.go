package endpoint

// Runtime describes a runtime that carries the child's packets itself, without mk-shim
// (spec/line-protocol.md).
type Runtime struct {
	// Attachment has the runtime's names for the endpoint. Those of CNI may differ.
	Attachment
	// Process called ATTACH last. It serves the whole container, so mknetd never kills it.
	Process *Process `json:"process,omitempty"`
	// State comes from the last REPORT.
	State string `json:"state"`
}

// Values of Runtime.State.
const (
	RuntimeReady        = "READY"
	RuntimeDegraded     = "DEGRADED"     // the runtime has stopped carrying packets
	RuntimeDisconnected = "DISCONNECTED" // the child does not answer
)

// Carrier returns the process that got the TUN last, a shim or a runtime, or nil. b may be nil.
func (b *Binding) Carrier() *Process {
	switch {
	case b == nil:
		return nil
	case b.Shim == nil && b.Runtime != nil:
		return b.Runtime.Process
	}
	return b.Shim
}
