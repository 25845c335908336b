package lists

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"mknet/mknetd/internal/policy/localports"
	"mknet/mknetd/internal/traits"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// The networks of the endpoints of `mknetd run` and `mknetd child run`.
const (
	RunNetwork   = "run"
	ChildNetwork = traits.ChildNetwork
)

// IsJob reports whether an endpoint is in one of these networks.
func IsJob(ep endpoint.Endpoint) bool { return ep.Network == RunNetwork || ep.Network == ChildNetwork }

// IsEnforced reports whether an endpoint's own list or policy confines it.
func IsEnforced(ep endpoint.Endpoint) bool {
	if ep.Policy == "" {
		return false
	}
	l, err := Of(ep)
	return err != nil || l.Confines() // an unreadable policy allows nothing
}

// Confines is policy.Rules.Confines for a list. Only a policy's rule can open all egress, so entries need no compiling.
func (l List) Confines() bool {
	sum := l.sum()
	spec := policy.SecurityGroupSpec{Egress: sum.Policy.Spec().Egress, EgressDefault: policy.Reject}
	closes := len(sum.Entries.Denials) > 0 || policy.Own(spec).Rules(policy.Egress).Confines()
	return closes && sum.mode() == api.ListEnforce
}

// RelayAddress returns the Gateway of a HostEnv.
func RelayAddress(ep endpoint.Endpoint) netip.Addr {
	if ep.Network != ChildNetwork {
		return netip.Addr{}
	}
	return ep.Gateway
}

// requested is a List in a request.
type requested struct {
	List
	// PolicySum has no effect. Requests and stored records may have this key, see spec/api.md.
	PolicySum uint32 `json:"policySum"`
}

// Encode returns the List of a record or a request.
func (l List) Encode() endpoint.List {
	hasEdits := !l.Operator.IsZero() && (!l.Operator.Replaces || l.Operator.isList())
	if !l.isList() && !hasEdits && len(l.Networks) == 0 && l.Container == (Container{}) {
		return "" // the record has both policies anyway
	}
	text, _ := json.Marshal(l) // it has no value that JSON lacks
	return endpoint.List(text)
}

// AddTo returns a request for an endpoint with this list. OfRequest is its inverse.
func (l List) AddTo(req api.CreateRequest) api.CreateRequest {
	if l.IsZero() {
		return req
	}
	req.List = l.Encode()
	if req.List == "" && l.Policy != nil {
		req.BasePolicy = Text(l.Policy.Spec())
	}
	if req.List == "" && l.Operator.Policy != nil {
		req.Policy = Text(l.Operator.Policy.Spec())
	}
	return req
}

// Equal reports whether two changes are stored alike.
func (e Edits) Equal(other Edits) bool {
	a, errA := json.Marshal(e)
	b, errB := json.Marshal(other)
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

// Of returns the list of an endpoint.
func Of(ep endpoint.Endpoint) (List, error) {
	if ep.List != "" {
		var l List
		if err := json.Unmarshal([]byte(ep.List), &l); err != nil {
			return List{}, fmt.Errorf("read the endpoint's list: %w", err)
		}
		return l, nil
	}
	l, err := ofPolicies(ep.BasePolicy, ep.Policy)
	if l.Operator.Replaces { // the denials of the base would outlast it
		l.Operator.Revoked = allowlist.Set{Denials: l.Entries.Denials}.Minus(l.Operator.Entries)
	}
	return l, err
}

// OfRequest returns the first list of an endpoint.
func OfRequest(req api.CreateRequest) (List, error) {
	l, err := ofPolicies(req.BasePolicy, req.Policy)
	if err != nil || req.List == "" {
		return l, err
	}
	r, err := readRequested(req.List)
	if err != nil {
		return l, fmt.Errorf("list: %w", err)
	}
	hasOwnDefault := r.Policy.Spec().EgressDefault != "" || !r.Operator.IsZero() || len(r.Networks) > 0
	hasJobsDefault := IsJob(endpoint.Endpoint{Attachment: req.Attachment}) && l.Policy.Spec().EgressDefault != ""
	r.Policy = l.Policy.plus(r.Policy)
	r.Entries = r.Entries.Plus(l.Entries)
	if !hasOwnDefault && !hasJobsDefault {
		r.enforceByDefault()
	}
	if err := r.readNone(); err != nil {
		return l, fmt.Errorf("list: %w", err)
	}
	if req.Policy != "" {
		r.Operator = l.Operator
	}
	return r, r.check()
}

// readRequested reads the list of an ADD: as a record has it, or as a GET has returned it.
func readRequested(text endpoint.List) (List, error) {
	var r requested
	err := decodeStrictly([]byte(text), &r)
	if err == nil {
		return r.List, nil
	}
	if _, other := decodeDescribed([]byte(text)); other != nil || !isDescribed([]byte(text)) {
		return List{}, err
	}
	part, err := readDescribed([]byte(text))
	if err == nil && part.OnlyDenies() {
		err = errors.New(`has only denials, but a list would close all else: give its "policy" as the endpoint's policy`)
	}
	return List{Part: part}, err
}

func (l List) check() error {
	for _, p := range append(l.parts(), l.Part) {
		if p.Mode != "" && p.Mode != api.ListEnforce && !AllowsAll(p.Mode) {
			return fmt.Errorf("list: the mode is %.40q: want enforce, audit or learn, or none for no list", p.Mode)
		}
		_, err := localports.Parse(p.ports())
		if err := errors.Join(err, allowlist.CheckHostPorts(p.Entries.HostPorts)); err != nil {
			return fmt.Errorf("list: %w", err)
		}
	}
	return nil
}

// ofPolicies keeps the policies of a record or a request as documents.
func ofPolicies(base, own endpoint.Policy) (l List, _ error) {
	var errBase, errOwn error
	l.Part, errBase = PartOf(base)
	if own != "" && own != base {
		var part Part
		part, errOwn = PartOf(own)
		l.Operator = Replacing(l.Part, part)
		if part.Policy == nil { // denials replace nothing
			l.Operator = Edits{Part: part}
		}
	}
	return l, errors.Join(errBase, errOwn)
}

// PartOf returns a part with a policy, which may be empty.
func PartOf(p endpoint.Policy) (Part, error) {
	if p == "" {
		return Part{}, nil
	}
	part, err := readPolicy([]byte(p))
	if part.OnlyDenies() {
		part.Policy = nil
	}
	return part, err
}

// DenialText returns the Denied of a record.
func (r Rights) DenialText() endpoint.Policy {
	rules := r.Denials.Rules()
	if len(rules) == 0 {
		return ""
	}
	return Text(policy.SecurityGroupSpec{Egress: rules})
}

// decodeStrictly refuses unknown and repeated keys, because a misspelled one could hold denials.
func decodeStrictly(text []byte, into any) error {
	err := api.Decode(text, into)
	if unknown, ok := errors.AsType[*api.UnknownFieldError](err); ok && !strings.Contains(unknown.Name, ".") {
		return fmt.Errorf(`has no key %q: want "entries", "mode", "published" or "bandwidth", `+
			`and write a denial as "!NAME"`, unknown.Name)
	}
	return err
}
