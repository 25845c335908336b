package lists

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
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
	l.enforceByDefault()
	if err := l.readNone(); err != nil {
		return l, err
	}
	return l, l.check()
}

// enforceByDefault gives a mode to a list that has none. Beside egressDefault allow, a list without its last entry
// would otherwise open all sites.
func (p *Part) enforceByDefault() {
	if p.Mode == "" && cmp.Or(p.Policy.Spec().EgressDefault, policy.Allow) == policy.Allow {
		p.Mode = api.ListEnforce
	}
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

// Unpack reads the list of an ADD as a PUT does, and moves its ports and its limit into their own fields. It leaves
// the other forms of a list to OfRequest.
func Unpack(req api.CreateRequest) (api.CreateRequest, error) {
	var keys map[string]json.RawMessage
	_ = json.Unmarshal([]byte(req.List), &keys) // OfRequest names a fault
	isPart := keys["runtime"] != nil || keys["published"] != nil || keys["bandwidth"] != nil
	if !isPart || IsJob(endpoint.Endpoint{Attachment: req.Attachment}) {
		return req, nil
	}
	part, whole, err := ReadRuntimePart([]byte(req.List))
	if err != nil {
		return req, fmt.Errorf("list: %w", err)
	}
	stated := req
	stated.List = api.RuntimePart{Mode: part.Mode, Entries: part.Entries}.List()
	stated.Published = slices.Concat(part.Published, req.Published)
	stated.Bandwidth = cmp.Or(part.Bandwidth, req.Bandwidth)
	if whole == nil {
		return stated, nil
	}
	stated.Bandwidth = cmp.Or(req.Bandwidth, part.Bandwidth) // the caller has chosen it, and not just copied it
	l, err := OfRequest(stated)
	if isDescribed([]byte(req.List)) && !l.Matches(*whole) { // the new endpoint must not lose an operator's edits
		stated.List = req.List
	}
	return stated, err
}

// ReadRuntimePart reads the part itself, or the reply to a GET, which it then returns too.
func ReadRuntimePart(text []byte) (part api.RuntimePart, whole *api.List, _ error) {
	var keys map[string]json.RawMessage
	if json.Unmarshal(text, &keys) == nil && keys["runtime"] != nil {
		whole = new(api.List)
		if err := decodeStrictly(text, whole); err != nil {
			return part, nil, err
		}
		text = keys["runtime"]
	}
	if err := decodeStrictly(text, &part); err != nil || part.Bandwidth == nil {
		return part, whole, err
	}
	var raw struct{ Bandwidth json.RawMessage }
	_ = json.Unmarshal(text, &raw) // decodeStrictly has read it
	return part, whole, cmp.Or(api.RefuseNullRates(raw.Bandwidth), part.Bandwidth.Validate())
}

// Matches reports whether the reply to a GET has the sum of both writers as the list has it.
func (l List) Matches(reply api.List) bool {
	want := l.Describe()
	return reply.Mode == want.Mode && reply.Deny == want.Deny && slices.Equal(reply.Allow, want.Allow) &&
		slices.Equal(reply.Entries, want.Entries) && slices.Equal(reply.Published, want.Published) &&
		sameJSON(reply.Policy, want.Policy)
}

// sameJSON ignores the order of keys, which many clients change.
func sameJSON(a, b endpoint.Policy) bool {
	var valueA, valueB any
	_ = json.Unmarshal([]byte(a), &valueA) // an empty one stays nil
	_ = json.Unmarshal([]byte(b), &valueB)
	return reflect.DeepEqual(valueA, valueB)
}
