package endpoint

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
)

// Policy is an endpoint's own policy: the JSON text of a policy.SecurityGroupSpec. Empty
// means none. In JSON it is an object, not a string.
type Policy string

// MaxPolicyBytes limits a Policy without white space, so that its record stays below 1 MiB.
const MaxPolicyBytes = 128 << 10

// featurePolicy is in Needs, because a mknetd that ignored Policy would open the endpoint.
const featurePolicy = "policy"

// MarshalJSON writes the text as it is.
func (p Policy) MarshalJSON() ([]byte, error) {
	if p == "" {
		return []byte("null"), nil
	}
	return []byte(p), nil
}

// UnmarshalJSON takes any object. mknetd checks the rules.
func (p *Policy) UnmarshalJSON(text []byte) error {
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil || compact.String() == "null" {
		return err
	}
	if compact.Bytes()[0] != '{' {
		return errors.New("a policy must be an object with ingress, egress or egressDefault")
	}
	*p = Policy(compact.String())
	return nil
}

// SetPolicy sets Policy, and Needs with it.
func (e *Endpoint) SetPolicy(p Policy) {
	e.Policy = p
	e.Needs = slices.DeleteFunc(slices.Clone(e.Needs), func(name string) bool { return name == featurePolicy })
	if p != "" {
		e.Needs = append(e.Needs, featurePolicy)
	}
}
