package lists

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Stating returns the list with other entries and another mode of the runtime. The ADD's basePolicy stays.
func (l List) Stating(part api.RuntimePart) (List, error) {
	entries, err := allowlist.ReadWords(part.Entries)
	if err != nil {
		return l, fmt.Errorf("entries: %w", err)
	}
	l.Entries = entries.Plus(l.BaseDenials)
	l.Mode = part.Mode
	// Beside egressDefault allow, a list without its last entry would open all sites.
	if l.Mode == "" && cmp.Or(l.Policy.Spec().EgressDefault, policy.Allow) == policy.Allow {
		l.Mode = api.ListEnforce
	}
	if err := l.readNone(); err != nil {
		return l, err
	}
	return l, l.check()
}

// readNone turns the mode ListNone into its stored form.
func (p *Part) readNone() error {
	if p.Mode != api.ListNone {
		return nil
	}
	p.Mode = ""
	if p.Entries.Allows() {
		return errors.New(`the mode none has no allow list, so each of its entries must begin with "!"`)
	}
	return nil
}

// Stated is the inverse of Stating, with the runtime's ports and limit from the record.
func (l List) Stated(ep endpoint.Endpoint) *api.RuntimePart {
	part := api.RuntimePart{
		Mode:      l.Mode,
		Entries:   l.Entries.Minus(l.BaseDenials).Words(),
		Published: ep.RuntimePorts,
		Bandwidth: ep.Bandwidth,
	}
	if l.Mode == "" && !l.Entries.Allows() {
		part.Mode = api.ListNone
	}
	if ep.RuntimeBandwidth != nil {
		part.Bandwidth = ep.RuntimeBandwidth.OrNil()
	}
	return &part
}

// Unpack moves the ports and the limit of a runtime's list into their own fields of the request.
func Unpack(req api.CreateRequest) (api.CreateRequest, error) {
	var keys map[string]json.RawMessage
	_ = json.Unmarshal([]byte(req.List), &keys) // OfRequest names a fault
	moved := map[string]json.RawMessage{}
	for _, key := range []string{"bandwidth", "published"} {
		staysInList := key == "published" && IsJob(endpoint.Endpoint{Attachment: req.Attachment})
		if keys[key] != nil && !staysInList {
			moved[key] = keys[key]
			delete(keys, key)
		}
	}
	if len(moved) == 0 {
		return req, nil
	}
	text, _ := json.Marshal(moved) // each value was read as JSON
	part, err := ReadRuntimePart(text)
	if err != nil {
		return req, fmt.Errorf("list: %w", err)
	}
	text, _ = json.Marshal(keys)
	req.List = endpoint.List(text)
	req.Published = slices.Concat(part.Published, req.Published)
	req.Bandwidth = cmp.Or(part.Bandwidth, req.Bandwidth)
	return req, nil
}

// ReadRuntimePart decodes a part strictly, and checks its limit.
func ReadRuntimePart(text []byte) (part api.RuntimePart, _ error) {
	if err := api.Decode(text, &part); err != nil || part.Bandwidth == nil {
		return part, err
	}
	var raw struct{ Bandwidth json.RawMessage }
	_ = json.Unmarshal(text, &raw) // Decode has read it
	return part, cmp.Or(api.RefuseNullRates(raw.Bandwidth), part.Bandwidth.Validate())
}
