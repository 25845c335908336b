package api

import (
	"net/netip"

	"mknet/spec/endpoint"
)

// PolicyApplyRequest applies policy documents: POST /v1/policy/apply -> 200 PolicyChange.
// If one has a fault, none is applied, and the error has all faults in its details.
type PolicyApplyRequest struct {
	Manifest string `json:"manifest"` // YAML or JSON documents, see docs/policy.md
	DryRun   bool   `json:"dryRun,omitempty"`
}

// PolicyName names a policy document.
type PolicyName struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// PolicyDeleteRequest deletes documents: POST /v1/policy/delete -> 200 PolicyChange,
// without those that did not exist. It is refused if another document refers to one of
// them.
type PolicyDeleteRequest struct {
	Objects []PolicyName `json:"objects"`
}

// PolicyChange is the result of a change.
type PolicyChange struct {
	Results  []PolicyResult `json:"results"`
	Warnings []string       `json:"warnings,omitempty"` // stored, but not enforced, or probably not what was meant
	// Reasons has the codes of the first warnings, in their order. The others have none.
	Reasons []endpoint.Reason `json:"reasons,omitempty"`
}

// The reasons of warnings.
const (
	NotStored  endpoint.Reason = "not-stored"  // the change is in force, but a reboot would undo it
	NoResolver endpoint.Reason = "no-resolver" // the rules have domain names, but `mknetd names` does not run
)

// PolicyResult is the result for one document.
type PolicyResult struct {
	PolicyName
	Action    string `json:"action"`              // "created", "changed", "unchanged" or "deleted"
	Endpoints *int   `json:"endpoints,omitempty"` // number of endpoints that an applied Attachment selects
}

// PolicyList is the answer to GET /v1/policy.
type PolicyList struct {
	Documents []PolicyDocument `json:"documents"`
	// Endpoints has the NetworkACL and the SecurityGroups of each endpoint, as KIND/NAME.
	Endpoints map[netip.Addr][]string `json:"endpoints,omitempty"`
}

// PolicyDocument is an applied document.
type PolicyDocument struct {
	PolicyName
	File     string `json:"file"`     // its file in policyDir
	Manifest string `json:"manifest"` // the document as JSON
}
