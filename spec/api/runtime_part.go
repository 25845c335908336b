package api

import (
	"encoding/json"
	"fmt"

	"mknet/spec/endpoint"
)

// ListNone is the Mode of a RuntimePart without an allow list. Its Entries may have only denials.
const ListNone = "none"

// RuntimePart is all that a runtime states about a tenant: PUT /v1/endpoints/{generation}/list -> 200 List. An ADD
// takes the same object as its List. An operator's edits stay on top of it, and it ends with the endpoint.
//
// Each statement replaces the last one, so the zero value allows no site, publishes no port, and has no limit.
type RuntimePart struct {
	// Mode is ListEnforce, ListAudit, ListLearn or ListNone. If it is empty, the list is enforced, or audited if the
	// ADD's BasePolicy has egressDefault audit.
	Mode    string   `json:"mode,omitempty"`
	Entries []string `json:"entries,omitempty"` // one entry in each string; a denial begins with '!'
	// Published has ports of a child or a micro-VM, as [ADDRESS:][HOSTPORT:]PORT[/udp]. The default address is
	// 127.0.0.1. The HOSTPORT 0 asks for any free port, which then stays the same. A reply has each port in full, such
	// as "127.0.0.1:61234:80/tcp".
	Published []string            `json:"published,omitempty"`
	Bandwidth *endpoint.Bandwidth `json:"bandwidth,omitempty"`
}

// List returns the part for CreateRequest.List.
func (p RuntimePart) List() endpoint.List {
	text, _ := json.Marshal(p) // it has no value that JSON lacks
	return endpoint.List(text)
}

// RefuseNullRates returns an error if the JSON of a limit has null, which a failed lookup in the caller leaves.
func RefuseNullRates(limit []byte) error {
	var fields map[string]any
	if err := json.Unmarshal(limit, &fields); err != nil {
		return err
	}
	for key, value := range fields {
		if value == nil {
			return fmt.Errorf("%s is null: give it a number, or 0 for none", key)
		}
	}
	return nil
}
