package api

import "mknet/spec/endpoint"

// Actions of a ListRequest and a NetworkListRequest. The last three are also the modes of a List.
const (
	ListAllow   = "allow"
	ListRevoke  = "revoke"
	ListSet     = "set"     // replaces the list, and enforces it
	ListRemove  = "remove"  // returns to the list with which the endpoint or network was made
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

// ListRequest changes the list of an endpoint: POST /v1/endpoints/{generation}/list -> 200 List.
type ListRequest struct {
	Action    string          `json:"action"`
	Entries   []string        `json:"entries,omitempty"`   // as in NetworkListRequest; a denial begins with '!'
	Published []string        `json:"published,omitempty"` // the values of -p, for a job or a child
	Policy    endpoint.Policy `json:"policy,omitempty"`    // only for ListSet: rules beside the entries
}

// List is the answer to GET /v1/endpoints/{generation}/list. The answer to a change leaves out the entries.
type List = NetworkList

// ListEntry is an entry of a List.
type ListEntry struct {
	Entry string `json:"entry"` // a denial begins with '!'
	// Note names its writer: "start", "network NAME", "operator" or "learning". In Withheld it gives the reason.
	Note string `json:"note"`
}

// NetworkList is the answer to GET /v1/policy/network?name=NAME, and to a change.
type NetworkList struct {
	Mode  string   `json:"mode,omitempty"` // empty: the network has no list, so it is open
	Allow []string `json:"allow,omitempty"`
	Deny  string   `json:"deny,omitempty"` // the denials, as for the network's option
	// Entries has both, with their writers.
	Entries   []ListEntry     `json:"entries,omitempty"`
	Published []string        `json:"published,omitempty"`
	Policy    endpoint.Policy `json:"policy,omitempty"` // the rules beside the entries
	// Runtime is the part that the runtime has stated. Jobs, containers and networks have none.
	Runtime *RuntimePart `json:"runtime,omitempty"`
	// Withheld has entries that learning has found, but that only a person may add.
	Withheld []ListEntry `json:"withheld,omitempty"`
	// Needed has the entries that the list lacks while the network learns or audits. After ListEnforce
	// it has those that were added.
	Needed  []string `json:"needed,omitempty"`
	Changed bool     `json:"changed,omitempty"` // the engine shows other options
	// Uses says in its notes which containers have needed an entry, and which others it would open for.
	Uses []ListEntry `json:"uses,omitempty"`
	File string      `json:"file,omitempty"` // of the network's option list

	FileDiffers bool     `json:"fileDiffers,omitempty"` // File has other entries than the list, also before a change
	Result      string   `json:"result,omitempty"`      // of a change: "changed" or "unchanged"
	Warnings    []string `json:"warnings,omitempty"`

	Reasons []endpoint.Reason `json:"reasons,omitempty"` // see PolicyChange
}
