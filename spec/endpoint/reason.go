package endpoint

// Reason is the stable code of a fault, an error or a finding. Programs branch on it, because the text beside it may
// change in any release.
type Reason string

// Args are the values that go with a Reason, by name.
type Args map[string]string

// The reasons of a Fault.
const (
	Missing     Reason = "missing"
	Differs     Reason = "differs"      // the object has another value than in the record
	Foreign     Reason = "foreign"      // an object of another program is in its way
	HiddenRoute Reason = "hidden-route" // a foreign route hides ours, so no repair helps
	Orphan      Reason = "orphan"       // no record has the object
	CheckFailed Reason = "check-failed" // mknetd cannot read the object
	ShimDead    Reason = "shim-dead"
)

// The other reasons of a degraded endpoint.
const (
	ProbeFailed    Reason = "probe-failed" // args: step
	RecordUnusable Reason = "record-unusable"
	UnknownFault   Reason = "unknown" // an earlier release has stored only the text
)

// Cause says by code why an endpoint is degraded.
type Cause struct {
	Reason Reason `json:"reason"`
	Args   Args   `json:"args,omitempty"`
}
