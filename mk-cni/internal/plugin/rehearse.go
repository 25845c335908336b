package plugin

import (
	"encoding/json"

	"mknet/spec/endpoint"
)

// rehearse reads an empty answer and writes its result, and drops both. encoding/json is slow
// when it first meets a type, and an ADD has time for that while it waits for mknetd.
func rehearse(cniVersion string) {
	var ep endpoint.Endpoint
	_ = json.Unmarshal([]byte("{}"), &ep)
	_, _ = result(cniVersion, ep, "")
}
