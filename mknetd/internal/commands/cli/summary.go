package cli

import (
	"encoding/json"
	"io"
	"strings"
)

// summaryKeys are the fields of an endpoint that an operator needs, the most wanted first.
const summaryKeys = `pod containerID network ifName mode state degraded needs deleteRequested shim offline
	address subnet gateway pool ipam routes tunedRoutes ipv6 mac mtu dns ports
	policies policy inherited hostAccess podAccess ipMasq publishes noDNAT bandwidth
	tap device guest noDHCP kernelArgument
	hostLink chain egress namespace binding generation createdAt connections traffic path counters`

// writeSummary writes those that have a value, as YAML with the keys of the whole record.
// The commands that inspect the endpoint come last.
func (s shown) writeSummary(w io.Writer) error {
	if s.Mode.IsPod() {
		s.Chain = ""
	}
	if !s.Mode.HasShim() {
		s.Shim = ""
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return err
	}
	if fields["namespace"], err = json.Marshal(map[string]string{"path": s.Namespace.Path}); err != nil {
		return err
	}
	for key := range strings.FieldsSeq(summaryKeys) {
		if fields[key] == nil || string(fields[key]) == `""` {
			continue
		}
		if err := writeYAML(w, map[string]json.RawMessage{key: fields[key]}); err != nil {
			return err
		}
	}
	return writeInspections(w, s.Inspect)
}
