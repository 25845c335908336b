package api

// Actions of a NetworkListRequest. The last three are also the modes of a NetworkList.
const (
	ListAllow   = "allow"
	ListRevoke  = "revoke"
	ListSet     = "set"     // replaces the list, and enforces it
	ListRemove  = "remove"  // returns to the options with which the network was made
	ListLearn   = "learn"   // allows every site; ListEnforce then adds those that were used
	ListAudit   = "audit"   // allows every site; ListEnforce then adds nothing
	ListEnforce = "enforce" // allows only the list
)

// NetworkListRequest changes the list of a network of Docker or podman: POST /v1/policy/network -> 200 NetworkList.
type NetworkListRequest struct {
	Network string   `json:"network"` // as the engine calls it
	Action  string   `json:"action"`
	Entries []string `json:"entries,omitempty"` // for ListAllow, ListRevoke and ListSet; see docs/lists.md
}

// NetworkList is the answer to GET /v1/policy/network?name=NAME, and to a change.
type NetworkList struct {
	Mode  string   `json:"mode,omitempty"` // empty: the network has no list, so it is open
	Allow []string `json:"allow,omitempty"`
	Deny  string   `json:"deny,omitempty"` // the network's option
	// Needed has the entries that the list lacks while the network learns or audits. After ListEnforce
	// it has those that were added.
	Needed   []string `json:"needed,omitempty"`
	Changed  bool     `json:"changed,omitempty"` // the engine shows other options
	Result   string   `json:"result,omitempty"`  // of a change: "changed" or "unchanged"
	Warnings []string `json:"warnings,omitempty"`
}
